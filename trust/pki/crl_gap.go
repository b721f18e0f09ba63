package pki

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

const (
	// maxNamedCAs bounds the CAs that CRLGap names, and maxSubject the length of each name.
	maxNamedCAs = 3
	maxSubject  = 80
)

// CRLGap names the CAs that have no current CRL among some, which are in DER. It returns "" if each has one. A
// verifier that checks the whole chain rejects every certificate below such a CA. Signatures are not verified.
func CRLGap(cas []*x509.Certificate, crls [][]byte, now time.Time) string {
	var current []*x509.RevocationList
	for _, der := range crls {
		if list, _, err := SplitCRL(der); err == nil && now.Before(list.NextUpdate) {
			current = append(current, list)
		}
	}
	var names []string
	for _, ca := range cas {
		isOwn := func(l *x509.RevocationList) bool {
			return bytes.Equal(l.RawIssuer, ca.RawSubject) && bytes.Equal(l.AuthorityKeyId, KeyID(ca))
		}
		name := fmt.Sprintf("%q", text.Shorten(ca.Subject.String(), maxSubject))
		if !slices.ContainsFunc(current, isOwn) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return text.List(names, maxNamedCAs)
}

// CAsOf returns the CAs of a chain that begins with a leaf, followed by its root if that is among roots.
func CAsOf(chain, roots []*x509.Certificate) []*x509.Certificate {
	cas := slices.Clone(chain[1:])
	top := ParentID(chain[len(chain)-1], roots)
	for _, root := range roots {
		if bytes.Equal(KeyID(root), top) {
			cas = append(cas, root)
		}
	}
	return cas
}
