// Package pkitest makes CA certificates for tests, including flawed ones that crypto/x509 refuses to create.
package pkitest

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/fips140"
	"crypto/rand"
	"crypto/sha1"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"math/big"
	"slices"
	"testing"
	"time"
)

// CA is a certificate with its key.
type CA struct {
	Cert *x509.Certificate
	Key  crypto.Signer
}

// Spec describes a CA certificate. The options of New change it.
type Spec struct {
	x509.Certificate
	Key       crypto.Signer
	Version1  bool
	NoSKI     bool
	NoAKI     bool
	Negative  bool   // negate the serial number
	SHA1      bool   // sign with SHA-1; the signer's key must be RSA or ECDSA
	RawIssuer []byte // replaces the issuer name
}

// Must returns v, and panics on an error.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// NewKey makes a P-256 key.
func NewKey() *ecdsa.PrivateKey { return Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

// Sign makes a certificate from a template, without the defaults of New.
func Sign(template, parent *x509.Certificate, key crypto.PublicKey, signer crypto.Signer) *x509.Certificate {
	return Must(x509.ParseCertificate(Must(x509.CreateCertificate(rand.Reader, template, parent, key, signer))))
}

// New makes a P-256 CA that is valid for a year. A nil parent makes a root.
func New(t testing.TB, name string, parent *CA, options ...func(*Spec)) *CA {
	t.Helper()
	s := &Spec{Key: NewKey(), Certificate: x509.Certificate{
		SerialNumber: Must(rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))),
		Subject:      pkix.Name{Organization: []string{"Test"}, CommonName: name},
		NotBefore:    time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, MaxPathLen: -1, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}}
	for _, option := range options {
		option(s)
	}
	if parent == nil {
		parent = &CA{&s.Certificate, s.Key}
	}
	der, err := x509.CreateCertificate(rand.Reader, &s.Certificate, parent.Cert, s.Key.Public(), parent.Key)
	if err != nil {
		t.Fatal(err)
	}
	if s.Version1 || s.NoSKI || s.NoAKI || s.Negative || s.SHA1 || s.RawIssuer != nil {
		der = s.rewrite(der, parent.Key)
	}
	return &CA{Must(x509.ParseCertificate(der)), s.Key}
}

// Renews is the option for a certificate with the subject and key of old, and another year of validity.
func Renews(old *CA) func(*Spec) {
	return func(s *Spec) {
		s.Key = old.Key
		s.RawSubject = old.Cert.RawSubject
		s.NotAfter = old.Cert.NotAfter.AddDate(1, 0, 0)
	}
}

// Expired is the option for a certificate that has expired.
func Expired(s *Spec) { s.NotAfter = time.Now().Add(-time.Minute) }

// certificate is the ASN.1 structure of a certificate, with only the fields decoded that rewrite changes.
type certificate struct {
	TBS struct {
		Version                        int `asn1:"optional,explicit,default:0,tag:0"`
		Serial                         *big.Int
		Algorithm                      pkix.AlgorithmIdentifier
		Issuer, Validity, Subject, Key asn1.RawValue
		Extensions                     []pkix.Extension `asn1:"omitempty,optional,explicit,tag:3"`
	}
	Algorithm pkix.AlgorithmIdentifier
	Signature asn1.BitString
}

// rewrite applies the flaws to a certificate and signs it again.
func (s *Spec) rewrite(der []byte, signer crypto.Signer) []byte {
	var c certificate
	Must(asn1.Unmarshal(der, &c))
	c.TBS.Extensions = slices.DeleteFunc(c.TBS.Extensions, func(e pkix.Extension) bool {
		return (s.NoSKI && e.Id.String() == "2.5.29.14") || (s.NoAKI && e.Id.String() == "2.5.29.35")
	})
	if s.Version1 {
		c.TBS.Version = 0
		c.TBS.Extensions = nil
	}
	if s.Negative {
		c.TBS.Serial.Neg(c.TBS.Serial)
	}
	if s.RawIssuer != nil {
		c.TBS.Issuer = asn1.RawValue{FullBytes: s.RawIssuer}
	}
	var options crypto.SignerOpts = map[x509.SignatureAlgorithm]crypto.Hash{ // Ed25519 has no hash
		x509.SHA256WithRSA: crypto.SHA256, x509.ECDSAWithSHA256: crypto.SHA256,
		x509.ECDSAWithSHA384: crypto.SHA384, x509.ECDSAWithSHA512: crypto.SHA512,
	}[Must(x509.ParseCertificate(der)).SignatureAlgorithm]
	if s.SHA1 {
		options = crypto.SHA1
		c.Algorithm.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 5}
		if _, ok := signer.(*ecdsa.PrivateKey); ok {
			c.Algorithm.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 1}
		}
		c.TBS.Algorithm = c.Algorithm
	}
	signature := Must(crypto.SignMessage(signer, rand.Reader, Must(asn1.Marshal(c.TBS)), options))
	c.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	return Must(asn1.Marshal(c))
}

// PEM returns the certificates of the CAs.
func PEM(cas ...*CA) (text string) {
	for _, c := range cas {
		text += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Cert.Raw}))
	}
	return text
}

// KeyPEM returns a key in PKCS#8.
func KeyPEM(key crypto.Signer) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: Must(x509.MarshalPKCS8PrivateKey(key))}))
}

// CACerts returns the files of Istio's cacerts Secret, by name. The chain starts with the issuer.
func CACerts(chain []*CA, roots ...*CA) map[string]string {
	return map[string]string{
		"ca-cert.pem": PEM(chain[0]), "ca-key.pem": KeyPEM(chain[0].Key),
		"cert-chain.pem": PEM(chain...), "root-cert.pem": PEM(roots...),
	}
}

// Twin is like Renews, with the key identifier that Go derived before version 1.25, or else with today's. cert-manager
// renews a root so after an upgrade.
func Twin(old *CA) func(*Spec) {
	return func(s *Spec) {
		Renews(old)(s)
		var spki struct {
			Algorithm pkix.AlgorithmIdentifier
			Key       asn1.BitString
		}
		Must(asn1.Unmarshal(old.Cert.RawSubjectPublicKeyInfo, &spki))
		fips140.WithoutEnforcement(func() {
			if id := sha1.Sum(spki.Key.Bytes); !bytes.Equal(id[:], old.Cert.SubjectKeyId) {
				s.SubjectKeyId = id[:]
			}
		})
	}
}
