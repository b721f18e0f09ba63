package proof

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/mldsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// possessionWindow is how far the time of a proof may be from the server's.
const possessionWindow = 5 * time.Minute

// Binding ties a proof to one enrollment, so that it is useless for another key or at another CA.
type Binding struct {
	BundleKey  []byte // the CA's
	MachineKey []byte // the public key to enroll
}

// message returns the bytes that a proof signs. Their format must never change.
func (b Binding) message(at time.Time) []byte {
	return fmt.Appendf(nil, "chancery enrollment v1\n%x\n%x\n%d\n", b.BundleKey, b.MachineKey, at.Unix())
}

// Possession proves that a machine holds the key of a certificate.
type Possession struct {
	Chain     [][]byte  // DER, the leaf first
	Time      time.Time // only whole seconds are signed
	Signature []byte
}

// Prove signs a binding with a certificate's key. The certificates may be in any order, and both paths may name one
// file.
func Prove(certificateFile, keyFile string, b Binding, now time.Time) (Possession, error) {
	key, err := readFile(keyFile, trust.ParseKey)
	if err != nil {
		return Possession{}, err
	}
	certs, err := readFile(certificateFile, certificatesAmong)
	if err != nil {
		return Possession{}, err
	}
	leaf := slices.IndexFunc(certs, func(c *x509.Certificate) bool { return trust.SameKey(c.PublicKey, key.Public()) })
	if leaf < 0 {
		return Possession{}, fmt.Errorf("%s has no certificate for the key in %s", certificateFile, keyFile)
	}
	certs[0], certs[leaf] = certs[leaf], certs[0]
	p := Possession{Time: now.Truncate(time.Second)}
	p.Chain = pki.DER(certs)
	_, opts := algorithmOf(key.Public())
	p.Signature, err = crypto.SignMessage(key, rand.Reader, b.message(p.Time), opts)
	if err != nil {
		return Possession{}, fmt.Errorf("signing with %s: %w", keyFile, err)
	}
	return p, nil
}

// certificatesAmong parses the certificates of a file that may also hold their key.
func certificatesAmong(data []byte) ([]*x509.Certificate, error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, err
	}
	var only []byte
	for _, b := range blocks {
		if !strings.HasSuffix(b.Type, "PRIVATE KEY") && b.Type != "EC PARAMETERS" {
			only = append(only, pem.EncodeToMemory(b)...)
		}
	}
	if only == nil {
		return nil, errors.New("found only a key; expected a certificate")
	}
	return trust.ParseCertificates(only)
}

// algorithmOf returns the signature algorithm of a proof with a key, for verifying and for signing.
func algorithmOf(key crypto.PublicKey) (x509.SignatureAlgorithm, crypto.SignerOpts) {
	switch key := key.(type) {
	case *mldsa.PublicKey:
		return map[mldsa.Parameters]x509.SignatureAlgorithm{
			mldsa.MLDSA44(): x509.MLDSA44, mldsa.MLDSA65(): x509.MLDSA65, mldsa.MLDSA87(): x509.MLDSA87,
		}[key.Parameters()], crypto.Hash(0)
	case *rsa.PublicKey:
		return x509.SHA256WithRSAPSS, &rsa.PSSOptions{Hash: crypto.SHA256, SaltLength: rsa.PSSSaltLengthEqualsHash}
	case *ecdsa.PublicKey:
		return x509.ECDSAWithSHA256, crypto.SHA256
	case ed25519.PublicKey:
		return x509.PureEd25519, crypto.Hash(0)
	}
	return x509.UnknownSignatureAlgorithm, crypto.SHA256
}

// verify checks that the proof is recent, and that the leaf's key has signed it for this binding.
func (p Possession) verify(leaf *x509.Certificate, b Binding, now time.Time) error {
	if key, ok := leaf.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() < 2048 {
		return refuse(ReasonCertificate, "the RSA key has %d bits; at least 2048 are required", key.N.BitLen())
	}
	algorithm, _ := algorithmOf(leaf.PublicKey)
	if leaf.CheckSignature(algorithm, b.message(p.Time), p.Signature) != nil {
		return refuse(ReasonPossession, "the signature is not by the certificate's key, or is for another enrollment")
	}
	if now.Sub(p.Time).Abs() >= possessionWindow {
		return refuse(ReasonPossession, "the proof was made at %s, and the server's time is %s; check the clocks",
			text.Time(p.Time), text.Time(now))
	}
	return nil
}
