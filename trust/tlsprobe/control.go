package tlsprobe

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
)

// Untrusted returns the control of a probe: a certificate with the names and key of leaf, from an issuer that nobody
// knows. A listener that accepts it shows nothing about its roots.
func Untrusted(leaf *x509.Certificate) ([]*x509.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	issuer := &x509.Certificate{Subject: pkix.Name{CommonName: "chancery-probe (untrusted on purpose)"}}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		RawSubject: leaf.RawSubject, URIs: leaf.URIs, DNSNames: leaf.DNSNames, BasicConstraintsValid: true,
		NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, KeyUsage: leaf.KeyUsage, ExtKeyUsage: leaf.ExtKeyUsage,
	}, issuer, leaf.PublicKey, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificates(der)
}
