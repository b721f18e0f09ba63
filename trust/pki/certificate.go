package pki

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// KeyID returns a certificate's subject key identifier or, if it has none, a hash of its public key.
func KeyID(c *x509.Certificate) []byte {
	if len(c.SubjectKeyId) > 0 {
		return c.SubjectKeyId
	}
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return sum[:20]
}

// ID returns KeyID in hex. The authority document names roots and issuers by it.
func ID(c *x509.Certificate) string { return hex.EncodeToString(KeyID(c)) }

// HasID reports whether one of certs has the given KeyID.
func HasID(certs []*x509.Certificate, id []byte) bool {
	return slices.ContainsFunc(certs, func(c *x509.Certificate) bool { return bytes.Equal(KeyID(c), id) })
}

// IsCA reports whether c is a CA certificate. A version 1 root is one, although it has no extension to say so.
func IsCA(c *x509.Certificate) bool {
	declared := c.BasicConstraintsValid && c.IsCA
	version1Root := c.Version == 1 && bytes.Equal(c.RawSubject, c.RawIssuer)
	return declared || version1Root
}

// Allows reports whether c's key may be used for usage. A certificate without keyUsage allows everything.
func Allows(c *x509.Certificate, usage x509.KeyUsage) bool {
	return c.KeyUsage == 0 || c.KeyUsage&usage != 0
}

// SameCA reports whether two certificates have the same subject and key, as a renewed certificate does.
func SameCA(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubject, b.RawSubject) && bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// Twins reports whether two certificates are of the same CA, but have different key identifiers. OpenSSL and Envoy do
// not accept one in place of the other.
func Twins(a, b *x509.Certificate) bool {
	return SameCA(a, b) && identifiersDiffer(a.SubjectKeyId, b.SubjectKeyId)
}

// identifiersDiffer reports whether two key identifiers are both present and differ.
func identifiersDiffer(a, b []byte) bool { return len(a) > 0 && len(b) > 0 && !bytes.Equal(a, b) }

// rootsOfCA returns the roots that have c's subject and key. Twins of c, which have another key identifier, are
// returned only if there is no other.
func rootsOfCA(c *x509.Certificate, roots []*x509.Certificate) []*x509.Certificate {
	var same, twins []*x509.Certificate
	for _, r := range roots {
		if Twins(r, c) {
			twins = append(twins, r)
		} else if SameCA(r, c) {
			same = append(same, r)
		}
	}
	if same == nil {
		return twins
	}
	return same
}

// Issued reports whether parent signed c. It checks only the name and the signature.
func Issued(parent, c *x509.Certificate) bool {
	return bytes.Equal(parent.RawSubject, c.RawIssuer) &&
		parent.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// SelfSigned reports whether c is a root. Go cannot check MD5 signatures, and verifiers ignore that of a root.
func SelfSigned(c *x509.Certificate) bool {
	return Issued(c, c) || (c.SignatureAlgorithm == x509.MD5WithRSA && bytes.Equal(c.RawSubject, c.RawIssuer))
}

// SelfSignedOf returns the roots among certs.
func SelfSignedOf(certs []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(certs), func(c *x509.Certificate) bool { return !SelfSigned(c) })
}

// Renews reports whether next is a usable trust anchor that replaces old: the same subject and key, with a later expiry.
// Only an anchor that is an intermediate may be renewed by one. Its signer is unknown, so the caller must trust its source.
func Renews(next, old *x509.Certificate, now time.Time) bool {
	outlives := SameCA(next, old) && next.NotAfter.After(old.NotAfter)
	if !outlives {
		return false
	}
	rootStaysRoot := Issued(next, next) || !SelfSigned(old)
	return rootStaysRoot && CheckCA(next, now) == nil
}

// Intermediate reports whether c is not self-signed and leads to a self-signed certificate among certs.
func Intermediate(c *x509.Certificate, certs []*x509.Certificate) bool {
	if SelfSigned(c) {
		return false
	}
	return len(Paths(append([]*x509.Certificate{c}, certs...), SelfSignedOf(certs))) > 0
}

// ParentID returns the key ID of the CA that signed c, preferring that of a matching root.
func ParentID(c *x509.Certificate, roots []*x509.Certificate) []byte {
	if slices.ContainsFunc(roots, func(r *x509.Certificate) bool { return bytes.Equal(KeyID(r), c.AuthorityKeyId) }) {
		return c.AuthorityKeyId
	}
	if own := rootsOfCA(c, roots); own != nil {
		return KeyID(own[0])
	}
	for _, r := range roots {
		if Issued(r, c) {
			return KeyID(r)
		}
	}
	if len(c.AuthorityKeyId) == 0 && bytes.Equal(c.RawSubject, c.RawIssuer) {
		return KeyID(c)
	}
	return c.AuthorityKeyId
}

// CheckCA returns an error if c cannot sign certificates at the given time.
func CheckCA(c *x509.Certificate, now time.Time) error {
	switch {
	case !IsCA(c):
		return errors.New("it is not a CA certificate (basicConstraints cA is not true)")
	case !Allows(c, x509.KeyUsageCertSign):
		return errors.New("its key usage lacks keyCertSign")
	case len(c.RawSubject) <= 2: // an empty SEQUENCE has two bytes
		return errors.New("its subject is empty; verifiers could not find it")
	case now.After(c.NotAfter):
		return fmt.Errorf("it expired at %s", c.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(c.NotBefore):
		return fmt.Errorf("its validity starts at %s, in the future", c.NotBefore.UTC().Format(time.RFC3339))
	}
	return nil
}

// Pool returns a pool of the certificates. It is never nil, which would stand for the system's roots.
func Pool(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

// DER returns the encoding of each certificate.
func DER(certs []*x509.Certificate) [][]byte {
	return collect.Map(certs, func(c *x509.Certificate) []byte { return c.Raw })
}
