package pki

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Warnings describes the flaws of CA certificates that work nevertheless, and which verifiers reject them. It returns
// one line for each such certificate.
func Warnings(trustDomain string, certs ...*x509.Certificate) (out []string) {
	for i, c := range certs {
		weak := append(Flaws(c), verifiers.Objections(Needs(c, certs...))...)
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

// OfOtherDomains describes the roots of a trust domain's bundle that name only other trust domains.
func OfOtherDomains(trustDomain string, roots []*x509.Certificate) (out []string) {
	for _, r := range roots {
		var named []string
		for _, u := range r.URIs {
			if u.Scheme == "spiffe" {
				named = append(named, strings.ToLower(u.Host))
			}
		}
		if len(named) > 0 && !slices.Contains(named, trustDomain) {
			out = append(out, fmt.Sprintf("root %.64s names the trust domain %.255q", ID(r), named[0]))
		}
	}
	return out
}

// Shortening returns the end of a warning if SVIDs may get less than the lifetime asked for, and otherwise "". issuer
// is the issuer's lifetime. No SVID outlives its issuer, and an issuer is replaced at half of its lifetime, so only
// that half is certain.
func Shortening(asked, issuer time.Duration) string {
	if asked <= issuer/2 {
		return ""
	}
	return fmt.Sprintf("may last only %s, not %s, because their issuer lasts %s", text.Duration(issuer/2),
		text.Duration(asked), text.Duration(issuer))
}

// Needs returns what verifiers must support for one CA certificate. The CA that signed it may be among the others.
func Needs(c *x509.Certificate, others ...*x509.Certificate) verifiers.Features {
	if bytes.Equal(c.RawSubject, c.RawIssuer) {
		return verifiers.OfCertificate(verifiers.Root, c, nil)
	}
	var signer crypto.PublicKey
	if i := slices.IndexFunc(others, func(o *x509.Certificate) bool { return Issued(o, c) }); i >= 0 {
		signer = others[i].PublicKey
	}
	return verifiers.OfCertificate(verifiers.Issuer, c, signer)
}

// StrictRejection says why `openssl verify -x509_strict` rejects every chain with a CA certificate that it otherwise
// accepts, or returns "".
func StrictRejection(c *x509.Certificate) string {
	var why []string
	add := func(flawed bool, what string) {
		if flawed {
			why = append(why, what)
		}
	}
	constraints := extension(c, extBasicConstraints)
	add(c.Version < 3, "it is older than X.509 version 3")
	add(constraints.Id != nil && !constraints.Critical, "its basicConstraints extension is not critical")
	add(len(c.SubjectKeyId) == 0, "it has no subject key identifier")
	add(len(c.AuthorityKeyId) == 0 && !bytes.Equal(c.RawSubject, c.RawIssuer), "it has no authority key identifier")
	add(c.KeyUsage == 0, "it has no keyUsage extension")
	add(bytes.Equal(extension(c, extSubjectAltName).Value, []byte{0x30, 0}), "its subjectAltName extension is empty")
	if why == nil {
		return ""
	}
	return "strict verifiers, such as Python 3.13, reject every SVID under it, because " + strings.Join(why, " and ")
}

// The numbers of extensions in the arc id-ce.
const extKeyUsage, extSubjectAltName, extBasicConstraints = 15, 17, 19

// extension returns one of a certificate's extensions, or zero.
func extension(c *x509.Certificate, number int) pkix.Extension {
	id := asn1.ObjectIdentifier{2, 5, 29, number}
	return collect.Find(c.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(id) })
}

// Flaws lists how a CA certificate departs from RFC 5280 and the X509-SVID profile, including its StrictRejection.
// Package verifiers has what particular programs reject.
func Flaws(c *x509.Certificate) (out []string) {
	add := func(weak bool, what string) {
		if weak {
			out = append(out, what)
		}
	}
	obsolete := []x509.SignatureAlgorithm{x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1}
	strict := StrictRejection(c)
	add(strict != "", strict)
	add(!Allows(c, x509.KeyUsageCRLSign), "its key usage lacks cRLSign, so it cannot sign CRLs")
	add(c.SerialNumber.BitLen() > 160, "its serial number is longer than 20 bytes")
	add(len(c.URIs) > 1 || (len(c.URIs) == 1 && c.URIs[0].Path != ""),
		"SPIFFE allows a CA only one URI, that of its trust domain")
	add(slices.Contains(obsolete, c.SignatureAlgorithm), "it is signed with "+c.SignatureAlgorithm.String())
	return out
}

// LastToExpire returns the certificate with the latest expiry, or nil if there are none.
func LastToExpire(certs []*x509.Certificate) *x509.Certificate {
	if len(certs) == 0 {
		return nil
	}
	return slices.MaxFunc(certs, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
}
