package trust

import (
	"slices"
	"time"
)

// FileCRLs returns the CRLs for programs that read their SVID from files; nil where none are known. They include those
// that are withheld from proxies. Such a program uses CRLs only if it is configured to, and then needs them at all
// times.
func (b *Bundle) FileCRLs() *CRLs {
	if b.crls != nil {
		return b.crls
	}
	return b.fileCRLs
}

// WithFileCRLs returns the same bundle with the CRLs that FileCRLs returns while CRLs returns none. NewCRLs has
// verified them against its roots. They are not used to verify certificates.
func (b *Bundle) WithFileCRLs(c *CRLs) *Bundle {
	next := *b
	next.fileCRLs = c
	return &next
}

// NoOlderThan returns the set with each CRL replaced by the same issuer's CRL in last, if that is unexpired and has a
// higher number or the same content. Either set may be nil.
func (c *CRLs) NoOlderThan(last *CRLs, now time.Time) *CRLs {
	if c == nil || last == nil {
		return c
	}
	next := *c
	next.lists = slices.Clone(c.lists)
	for i := range next.lists {
		for _, have := range last.lists {
			l := &next.lists[i]
			usable := have.sameIssuer(l) && now.Before(have.nextUpdate)
			if usable && (have.number.Cmp(l.number) > 0 || have.signed == l.signed) {
				*l = have
			}
		}
	}
	next.sum = sumOf(next.lists)
	return &next
}
