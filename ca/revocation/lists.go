package revocation

import (
	"bytes"
	"slices"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Lists is a consistent snapshot of what verifiers need.
type Lists struct {
	Version uint64 // document version that the rest is derived from
	Bundle  *trust.Bundle
	CRLs    [][]byte // of every issuer; empty if one cannot have any
	Issuers [][]byte // certificates of the CRLs' issuers, with intermediates
	Leave   []string // IDs of issuers whose leaves must be replaced early
	// FullCRLs replace those of CRLs that lack entries because of MaxEntries. See trust.CRLs.WithFull.
	FullCRLs [][]byte
	// SmallCRLs is empty, or has a replacement for each of CRLs, for destinations that hold only 10,000 entries.
	SmallCRLs [][]byte
	// ShorterCRLs holds the forms of CRLs or PartialCRLs with at most 10,000 entries in all, and then those with at
	// most 1,000. It omits a CRL that loses no entry. See trust.CRLs.WithShorter.
	ShorterCRLs [2][][]byte
	// RootCRLs are those of the roots whose keys this CA has. They are not for proxies.
	RootCRLs [][]byte
	// PartialCRLs are those of the other issuers, if CRLs is empty because one has none. They are not for proxies.
	PartialCRLs [][]byte
	// Orphaned is set while a revoked certificate of a lost issuer is valid. Only proxies that have CRLs reject it.
	Orphaned bool
	// Revocations are those of the document.
	Revocations []document.Revocation
	// Closing has the sorted hex serials whose open connections must close: those revoked by serial, unless they were
	// superseded, and those renewed from them. It includes expired certificates, which a connection can outlive.
	Closing []string
}

// addForms adds the other sizes of one issuer's CRL to FullCRLs, SmallCRLs and ShorterCRLs. If CRLs is empty, it adds
// the CRL to PartialCRLs. l.CRLs must already be set.
func (l *Lists) addForms(x signed) {
	if len(l.CRLs) == 0 {
		l.PartialCRLs = append(l.PartialCRLs, x.der)
	} else if x.full != nil {
		l.FullCRLs = append(l.FullCRLs, x.full)
	}
	for step, der := range [][]byte{x.small, x.tiny} {
		if der != nil {
			l.ShorterCRLs[step] = append(l.ShorterCRLs[step], der)
		}
	}
	if x.small != nil && len(l.CRLs) > 0 {
		if l.SmallCRLs == nil {
			l.SmallCRLs = slices.Clone(l.CRLs)
		}
		i := slices.IndexFunc(l.CRLs, func(der []byte) bool { return bytes.Equal(der, x.der) })
		l.SmallCRLs[i] = x.small
	}
}

// certificatesOf returns the distinct certificates in the signers' chains.
func certificatesOf(signers []authority.CRLSigner) (all [][]byte) {
	seen := map[string]bool{}
	for _, s := range signers {
		for _, x := range s.Chain {
			if !seen[string(x.Raw)] {
				seen[string(x.Raw)] = true
				all = append(all, x.Raw)
			}
		}
	}
	return all
}

// same reports whether publishing l after o, which may be nil, would change nothing.
func (l *Lists) same(o *Lists) bool {
	equal := func(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }
	return o != nil && l.Bundle.SameRoots(o.Bundle) && l.Bundle.Generation() == o.Bundle.Generation() &&
		equal(l.CRLs, o.CRLs) && equal(l.FullCRLs, o.FullCRLs) && equal(l.RootCRLs, o.RootCRLs) &&
		l.Orphaned == o.Orphaned && sameRevocations(l.Revocations, o.Revocations) &&
		slices.Equal(l.Closing, o.Closing) &&
		equal(l.PartialCRLs, o.PartialCRLs) && equal(l.Issuers, o.Issuers) && slices.Equal(l.Leave, o.Leave)
}
