package pki

import (
	"bytes"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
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
	return c.BasicConstraintsValid && c.IsCA || c.Version == 1 && bytes.Equal(c.RawSubject, c.RawIssuer)
}

// Allows reports whether c's key may be used for usage. A certificate without keyUsage allows everything.
func Allows(c *x509.Certificate, usage x509.KeyUsage) bool {
	return c.KeyUsage == 0 || c.KeyUsage&usage != 0
}

// SameCA reports whether two certificates have the same subject and key, as a renewed certificate does.
func SameCA(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubject, b.RawSubject) && bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// Issued reports whether parent signed c. It checks only the name and the signature.
func Issued(parent, c *x509.Certificate) bool {
	return bytes.Equal(parent.RawSubject, c.RawIssuer) &&
		parent.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// SelfSigned reports whether c is a root. Go cannot check MD5 signatures, and verifiers ignore that of a root.
func SelfSigned(c *x509.Certificate) bool {
	return Issued(c, c) || c.SignatureAlgorithm == x509.MD5WithRSA && bytes.Equal(c.RawSubject, c.RawIssuer)
}

// Renews reports whether next is a usable root that replaces old: the same subject and key, with a later expiry.
func Renews(next, old *x509.Certificate, now time.Time) bool {
	return SameCA(next, old) && next.NotAfter.After(old.NotAfter) && Issued(next, next) && CheckCA(next, now) == nil
}

// Intermediate reports whether c is not self-signed and leads to a self-signed certificate among certs.
func Intermediate(c *x509.Certificate, certs []*x509.Certificate) bool {
	if SelfSigned(c) {
		return false
	}
	roots := slices.DeleteFunc(slices.Clone(certs), func(r *x509.Certificate) bool { return !SelfSigned(r) })
	return len(Paths(append([]*x509.Certificate{c}, certs...), roots)) > 0
}

// ParentID returns the key ID of the CA that signed c, preferring that of a matching root.
func ParentID(c *x509.Certificate, roots []*x509.Certificate) []byte {
	if slices.ContainsFunc(roots, func(r *x509.Certificate) bool { return bytes.Equal(KeyID(r), c.AuthorityKeyId) }) {
		return c.AuthorityKeyId
	}
	for _, r := range roots {
		if SameCA(r, c) || Issued(r, c) {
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
	case len(c.RawSubject) <= 2:
		return errors.New("its subject is empty; verifiers could not find it")
	case now.After(c.NotAfter):
		return fmt.Errorf("it expired at %s", c.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(c.NotBefore):
		return fmt.Errorf("its validity starts at %s, in the future", c.NotBefore.UTC().Format(time.RFC3339))
	}
	return nil
}

// Warnings describes what is weak about CA certificates that work nevertheless, one line for each such certificate.
func Warnings(trustDomain string, certs ...*x509.Certificate) (out []string) {
	for i, c := range certs {
		weak := Weaknesses(c)
		for _, u := range c.URIs {
			if u.Scheme == "spiffe" && u.String() != "spiffe://"+trustDomain { // X509-SVID section 3.2
				weak = append(weak, fmt.Sprintf("its URI is %s, not spiffe://%s", u, trustDomain))
			}
		}
		if len(weak) > 0 && !slices.ContainsFunc(certs[:i], c.Equal) {
			out = append(out, fmt.Sprintf("certificate %q: %s", c.Subject, strings.Join(weak, "; ")))
		}
	}
	return out
}

// NotSelfSigned is the weakness of an intermediate CA that is used as a trust anchor.
const NotSelfSigned = "it is trusted as a root but is not self-signed, which OpenSSL accepts only with -partial_chain"

// Weaknesses lists what strict verifiers may object to in a CA certificate.
func Weaknesses(c *x509.Certificate) (out []string) {
	add := func(weak bool, what string) {
		if weak {
			out = append(out, what)
		}
	}
	key, isRSA := c.PublicKey.(*rsa.PublicKey)
	obsolete := []x509.SignatureAlgorithm{x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1}
	add(c.Version < 3, "it is older than X.509 version 3")
	add(len(c.SubjectKeyId) == 0, "it has no subject key identifier")
	add(len(c.AuthorityKeyId) == 0 && !bytes.Equal(c.RawSubject, c.RawIssuer), "it has no authority key identifier")
	add(c.KeyUsage == 0, "it has no keyUsage extension")
	add(!Allows(c, x509.KeyUsageCRLSign), "its key usage lacks cRLSign, so it cannot sign CRLs")
	add(c.SerialNumber.Sign() < 0,
		"its serial number is negative, which Go programs reject without GODEBUG=x509negativeserial=1")
	add(c.SerialNumber.BitLen() > 160, "its serial number is longer than 20 bytes")
	add(len(c.URIs) > 1 || len(c.URIs) == 1 && c.URIs[0].Path != "",
		"SPIFFE allows a CA only one URI, that of its trust domain")
	add(slices.Contains(obsolete, c.SignatureAlgorithm), "it is signed with "+c.SignatureAlgorithm.String())
	add(isRSA && key.N.BitLen() < 2048, "its RSA key is shorter than 2048 bits, which ztunnel rejects")
	add(len(c.PermittedURIDomains)+len(c.ExcludedURIDomains) > 0, "it has URI name constraints, which ztunnel rejects")
	return out
}
