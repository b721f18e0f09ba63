package verifiers

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/mldsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	sampleDomain = "mesh.test"
	sampleName   = "web.mesh.test"
)

// A sample is a chain with one listed feature. The rest of it is universal.
type sample struct {
	feature            Features
	dir                string // has root.pem, chain.pem and key.pem
	root, issuer, leaf *pkitest.CA
}

var rsaKey = sync.OnceValue(func() crypto.Signer { return pkitest.Must(rsa.GenerateKey(rand.Reader, 2048)) })

func newKey(kind string) crypto.Signer {
	curves := map[string]elliptic.Curve{"p256": elliptic.P256(), "p384": elliptic.P384(), "p521": elliptic.P521()}
	sets := map[string]mldsa.Parameters{"mldsa44": mldsa.MLDSA44(), "mldsa65": mldsa.MLDSA65(), "mldsa87": mldsa.MLDSA87()}
	switch kind {
	case "rsa":
		return rsaKey()
	case "rsa1024":
		return pkitest.Must(rsa.GenerateKey(rand.Reader, 1024))
	case "ed25519":
		_, key, _ := ed25519.GenerateKey(rand.Reader)
		return key
	case "p256", "p384", "p521":
		return pkitest.Must(ecdsa.GenerateKey(curves[kind], rand.Reader))
	}
	return pkitest.Must(mldsa.GenerateKey(sets[kind]))
}

func newSample(t *testing.T, f Features) *sample {
	key := func(role Role, s *pkitest.Spec) {
		for _, kind := range keyTypes {
			if f == Keys(role, kind.config) {
				s.Key = newKey(kind.config)
			}
		}
	}
	var above *pkitest.CA
	if f == IntermediateRoot {
		above = pkitest.New(t, "above", nil)
	}
	x := &sample{feature: f, dir: t.TempDir()}
	x.root = pkitest.New(t, "root", above, func(s *pkitest.Spec) {
		if key(Root, s); f == RSAPSS {
			s.Key = rsaKey()
		}
	})
	x.issuer = pkitest.New(t, "issuer", x.root, func(s *pkitest.Spec) {
		switch key(Issuer, s); f {
		case RSAPSS:
			s.SignatureAlgorithm = x509.SHA256WithRSAPSS
		case ECDSASHA512:
			s.SignatureAlgorithm = x509.ECDSAWithSHA512
		case URIConstraints:
			s.PermittedURIDomains = []string{sampleDomain}
		case DNSConstraints:
			s.PermittedDNSDomains = []string{sampleDomain}
		case NegativeSerial:
			s.Negative = true
		}
	})
	x.leaf = pkitest.New(t, "leaf", x.issuer, func(s *pkitest.Spec) {
		key(Leaf, s)
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
		s.DNSNames = []string{sampleName}
		s.URIs = []*url.URL{{Scheme: "spiffe", Host: sampleDomain, Path: "/web"}}
	})
	if got := OfChain(x.issuer.Cert, x.root.Cert) | OfKey(Leaf, x.leaf.Cert.PublicKey); got&f == 0 || got&^Universal&^f != 0 {
		t.Fatalf("the sample for %s has %s", f, got)
	}
	writeFile(t, x.file("root.pem"), pkitest.PEM(x.root))
	writeFile(t, x.file("chain.pem"), pkitest.PEM(x.leaf, x.issuer))
	writeFile(t, x.file("key.pem"), pkitest.KeyPEM(x.leaf.Key))
	return x
}

func (s *sample) file(name string) string { return filepath.Join(s.dir, name) }

func (s *sample) certificate() []tls.Certificate {
	return []tls.Certificate{{Certificate: [][]byte{s.leaf.Cert.Raw, s.issuer.Cert.Raw}, PrivateKey: s.leaf.Key}}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// testedSamples returns a sample for each cell of a verifier that is marked as tested.
func testedSamples(t *testing.T, v Verifier) (all []*sample) {
	for _, r := range table {
		if r.Program == v.Program && r.compare(v) == 0 {
			for f := range r.tested.All() {
				all = append(all, newSample(t, f))
			}
		}
	}
	if len(all) == 0 {
		t.Fatalf("the table has no tested row for %s; add one", v)
	}
	return all
}

// confirm compares a cell with what the real program did.
func confirm(t *testing.T, v Verifier, s *sample, err error) {
	t.Helper()
	if d := v.Check(s.feature); d.OK() != (err == nil) {
		t.Errorf("%s with %s: the table has %+v, and the program's error is: %v", v.ID(), s.feature, d, err)
	}
}
