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
func (t Taints) CheckUntainted(certs ...*x509.Certificate) error {
	ever := t.Ever()
	if len(ever) == 0 {
		return nil
	}
	for _, c := range certs {
		if since := t.taintOf(c, ever); since != nil {
			return fmt.Errorf("certificate %q has a key that was given up as compromised at %s; use a new key%s",
				c.Subject, text.Time(*since), t.readmitHint(c))
		}
	}
	return nil
}

// CheckUncertified returns an error if the document shows that a root has certified the key of one of the given
// authorities, or of a tainted one. The thief of that key could sign under the root.
func (t Taints) CheckUncertified(root *x509.Certificate, stolen ...*Authority) error {
	var known []*x509.Certificate
	for i := range t.authorities {
		chain, _ := t.authorities[i].Certificates()
		known = append(known, slices.DeleteFunc(chain, func(c *x509.Certificate) bool { return c == nil })...)
	}
	for _, c := range t.crossSigned.All() {
		cross, _ := parsed.certificates(c.Certificate)
		known = append(known, cross...)
	}
	for _, c := range known {
		hasKey := func(a *Authority) bool { return a != nil && a.hasKeyOf(c) }
		if (slices.ContainsFunc(stolen, hasKey) || t.CheckUntainted(c) != nil) &&
			len(pki.Paths(append([]*x509.Certificate{c}, known...), []*x509.Certificate{root})) > 0 {
			return fmt.Errorf("the new root %q has certified the compromised key of %q, so the thief could sign under "+
				"it; use a root that has not", root.Subject, c.Subject)
		}
	}
	return nil
}

// taintOf returns when a certificate's key was tainted, or nil. ever holds the taints by Authority.TaintKey.
func (t Taints) taintOf(c *x509.Certificate, ever map[string]*time.Time) *time.Time {
	for i := range t.authorities {
		a := &t.authorities[i]
		if since := ever[a.TaintKey()]; since != nil && a.hasKeyOf(c) {
			return since
		}
	}
	for i := range t.past {
		if p := &t.past[i]; p.gaveUp(c) {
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
