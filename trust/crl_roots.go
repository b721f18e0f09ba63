package trust

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/pki"
)

// WithRootCRLs returns the set with the CRLs of the bundle's roots, which verifiers need if they check the whole chain.
// Only RootCRLs returns them, so proxies never get them. An empty set stays empty.
//
// For each root it takes the CRL with the highest number from ders and from last, which may be nil: replicas sign at
// different times, and one that cannot reach a root's key sends none.
func (c *CRLs) WithRootCRLs(b *Bundle, ders [][]byte, last *CRLs, now time.Time) (*CRLs, error) {
	if c == nil {
		return nil, nil
	}
	roots := b.All()
	size := 0
	for _, der := range ders {
		size += len(der)
	}
	if len(ders) > MaxCRLs || size > maxRootCRLBytes {
		return nil, fmt.Errorf("too many or too large CRLs of roots; the limits are %d and %d bytes",
			MaxCRLs, maxRootCRLBytes)
	}
	var offered []crl
	// The candidates are the CRLs of last, which need no second verification, and the new ones.
	if last != nil {
		offered = slices.Clone(last.roots)
	}
	for i, der := range ders {
		if slices.ContainsFunc(offered, func(l crl) bool { return bytes.Equal(l.der, der) }) {
			continue
		}
		list, err := x509.ParseRevocationList(der)
		if err == nil {
			err = checkForm(list)
		}
		if err == nil {
			err = checkSigner(list, b, roots, now)
		}
		if err != nil {
			return nil, fmt.Errorf("root CRL %d: %w", i, err)
		}
		offered = append(offered, compact(list))
	}
	next := *c
	next.roots = nil
	for _, root := range roots {
		var best *crl
		issuer := &crl{name: root.RawSubject, keyID: pki.KeyID(root)}
		for i := range offered {
			if l := &offered[i]; l.sameIssuer(issuer) && (best == nil || l.number.Cmp(best.number) > 0) {
				best = l
			}
		}
		if best != nil {
			next.roots = append(next.roots, *best)
		}
	}
	if next.Equal(c) {
		return c, nil
	}
	return &next, nil
}

// maxRootCRLBytes bounds the CRLs of the roots together. They list no certificates.
const maxRootCRLBytes = 512 << 10

// RootCRLs returns the CRLs of the roots in DER. Callers must not change them.
func (c *CRLs) RootCRLs() (ders [][]byte) {
	if c != nil {
		ders = collect.Map(c.roots, func(l crl) []byte { return l.der })
	}
	return ders
}
