package document

import (
	"crypto/fips140"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// CheckUntainted returns an error if a certificate has the key of an authority that is or was tainted. It compares
// keys, because a CA can certify a stolen key again under another name or key identifier.
func (s *DomainState) CheckUntainted(certs ...*x509.Certificate) error {
	ever := s.EverTainted()
	if len(ever) == 0 {
		return nil
	}
	for _, c := range certs {
		if since := s.taintOf(c, ever); since != nil {
			return fmt.Errorf("certificate %q has a key that was given up as compromised at %s; use a new key%s",
				c.Subject, text.Time(*since), s.readmitHint(c))
		}
	}
	return nil
}

// taintOf returns when a certificate's key was tainted, or nil. ever holds the taints by Authority.TaintKey.
func (s *DomainState) taintOf(c *x509.Certificate, ever map[string]*time.Time) *time.Time {
	for i := range s.Authorities {
		a := &s.Authorities[i]
		if since := ever[a.TaintKey()]; since != nil && a.hasKeyOf(c) {
			return since
		}
	}
	for i := range s.Past {
		if p := &s.Past[i]; p.gaveUp(c) {
			return &p.Started
		}
	}
	// Of any other removed authority, only the ID remains.
	for _, id := range possibleIDs(c) {
		for _, kind := range []AuthorityKind{KindRoot, KindIssuer} {
			if since := ever[string(kind)+id]; since != nil {
				return since
			}
		}
	}
	return nil
}

// possibleIDs returns a certificate's ID, and those that its key gets by the methods of RFC 5280 and RFC 7093.
func possibleIDs(c *x509.Certificate) []string {
	var spki struct {
		Algorithm pkix.AlgorithmIdentifier
		Key       asn1.BitString
	}
	ids := []string{pki.ID(c)}
	if _, err := asn1.Unmarshal(c.RawSubjectPublicKeyInfo, &spki); err != nil {
		return ids
	}
	for _, data := range [][]byte{spki.Key.Bytes, c.RawSubjectPublicKeyInfo} {
		var sha1Sum [sha1.Size]byte
		fips140.WithoutEnforcement(func() { sha1Sum = sha1.Sum(data) }) // only a name that other CAs give the key
		sha256Sum := sha256.Sum256(data)
		// Method 2 of RFC 5280 section 4.2.1.2: the bits 0100, then the last 60 bits of the hash.
		short := slices.Concat([]byte{0x40 | sha1Sum[12]&0x0f}, sha1Sum[13:])
		ids = append(ids, collect.Map([][]byte{sha1Sum[:], short, sha256Sum[:20], sha256Sum[:]}, hex.EncodeToString)...)
	}
	return ids
}
