package trust

import (
	"crypto/x509"
	"slices"
	"time"
)

// entry returns the entry of a certificate. l may be nil.
func (l *crl) entry(cert *x509.Certificate) (revocation, bool) {
	if l == nil {
		return revocation{}, false
	}
	if serial, ok := serialOf(cert.SerialNumber); ok {
		return l.find(serial)
	}
	return revocation{}, false
}

// find returns the entry of a serial. l may be nil.
func (l *crl) find(serial [20]byte) (revocation, bool) {
	if l != nil {
		if i, found := slices.BinarySearchFunc(l.revoked, serial, revocation.compare); found {
			return l.revoked[i], true
		}
	}
	return revocation{}, false
}

// Entry returns the time of a certificate's revocation and its CRLReason of RFC 5280 section 5.3.1, if the certificate
// is on its issuer's CRL.
func (c *CRLs) Entry(cert *x509.Certificate) (revoked time.Time, reason int, listed bool) {
	r, listed := c.of(cert).entry(cert)
	return time.Unix(r.time, 0), int(r.reason), listed
}

// ReasonsSince returns two sets of CRLReason codes: those of all entries, and those of the entries that last lacks.
// last may be nil.
func (c *CRLs) ReasonsSince(last *CRLs) (all, added map[int]bool) {
	if c == nil {
		return nil, nil
	}
	all = map[int]bool{}
	added = map[int]bool{}
	for _, l := range c.lists {
		before := last.of(&x509.Certificate{RawIssuer: l.name, AuthorityKeyId: l.keyID})
		for _, r := range l.revoked {
			reason := int(r.reason)
			if added[reason] {
				continue
			}
			all[reason] = true
			if _, had := before.find(r.serial); !had {
				added[reason] = true
			}
		}
	}
	return all, added
}
