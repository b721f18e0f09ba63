package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
	"time"
)

// Rejection returns why OpenSSL or Envoy rejects every leaf of an issuer that Verify accepts, if the peer has these
// roots, in this order, and these CRLs. It is separate from Verify because Go and rustls accept such leaves, so a
// server must go on signing them. It returns nil for a chain that Verify refuses.
func Rejection(chain, roots []*x509.Certificate, crls [][]byte, now time.Time) error {
	path, err := Verify(chain, roots, Names{}, now)
	if err != nil {
		return nil
	}
	child := &x509.Certificate{RawIssuer: path[0].RawSubject, AuthorityKeyId: KeyID(path[0])} // a leaf
	for i, c := range path {
		// These verifiers take the first root that may be the issuer, and try no other certificate.
		first := slices.IndexFunc(roots, func(r *x509.Certificate) bool {
			return mayHaveIssued(r, child) && Current(r, now)
		})
		isRoot := i == len(path)-1
		looksSelfSigned := mayHaveIssued(c, c)
		var why string
		switch {
		case !isRoot && looksSelfSigned:
			why = "has the subject of its issuer, and no key identifiers that tell the two apart, so it is taken for " +
				"self-signed; reissue it with another subject, or with subject and authority key identifiers"
		case first >= 0 && !SameCA(roots[first], c):
			why = fmt.Sprintf("is mistaken for the root %s, which has the same subject; give each CA its own subject, "+
				"or subject and authority key identifiers", ID(roots[first]))
		case !mayHaveIssued(c, child):
			why = fmt.Sprintf("does not match the authority key identifier of %q", child.Subject)
		case isRoot && SelfSigned(c) && !looksSelfSigned:
			why = "is a root whose authority key identifier names another certificate"
		case c.KeyUsage == 0 && extension(c, extKeyUsage).Id != nil:
			why = "has a key usage that allows nothing"
		}
		if why != "" {
			return fmt.Errorf("certificate %q %s", c.Subject, why)
		}
		child = c
	}
	return Revocation(path, crls)
}

// mayHaveIssued is the test by which Envoy builds a path before it checks any signature. OpenSSL also compares the
// types of keys.
func mayHaveIssued(parent, c *x509.Certificate) bool {
	aki, _ := authorityOf(c) // Verify has refused a malformed one below the root
	otherIssuer := slices.ContainsFunc(aki.Issuer, func(name asn1.RawValue) bool {
		return name.Tag == tagDirectoryName && canonical(name.Bytes) != canonical(parent.RawIssuer)
	})
	otherSerial := aki.Serial != nil && aki.Serial.Cmp(parent.SerialNumber) != 0
	identified := !otherIssuer && !otherSerial && !identifiersDiffer(c.AuthorityKeyId, parent.SubjectKeyId)
	named := canonical(parent.RawSubject) == canonical(c.RawIssuer)
	return named && identified
}

// SignedCRL reports whether c signed a CRL. It checks only the name and the signature.
func SignedCRL(c *x509.Certificate, crl *x509.RevocationList) bool {
	return bytes.Equal(c.RawSubject, crl.RawIssuer) &&
		c.CheckSignature(crl.SignatureAlgorithm, crl.RawTBSRevocationList, crl.Signature) == nil
}

// Revocation returns an error if one of the CRLs, even an expired one, lists a certificate of a path.
func Revocation(path []*x509.Certificate, crls [][]byte) error {
	for i, c := range path[:len(path)-1] {
		for _, der := range crls {
			if !bytes.Contains(der, c.RawIssuer) { // spares parsing the long CRLs of leaves
				continue
			}
			crl, err := ParseAnyCRL(der)
			if err != nil || !SignedCRL(path[i+1], crl) {
				continue
			}
			for _, e := range crl.RevokedCertificateEntries {
				if e.SerialNumber.Cmp(c.SerialNumber) == 0 {
					return fmt.Errorf("certificate %q was revoked at %s by a CRL of %q", c.Subject,
						e.RevocationTime.UTC().Format(time.RFC3339), crl.Issuer)
				}
			}
		}
	}
	return nil
}
