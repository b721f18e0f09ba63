package pkcs10_test

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// checkSigned checks that a request verifies, and that it does not with another signature.
func checkSigned(t *testing.T, name string, der []byte) {
	t.Helper()
	forged := slices.Clone(der)
	forged[len(forged)-1] ^= 1
	r, err := pkcs10.Parse(der)
	if err != nil {
		t.Errorf("%s: %v", name, err)
	} else if err := r.CheckSignature(); err != nil {
		t.Errorf("%s: %v", name, err)
	} else if pkitest.Must(pkcs10.Parse(forged)).CheckSignature() == nil {
		t.Errorf("%s: a wrong signature verifies", name)
	}
}

func TestRSAWithoutNULL(t *testing.T) {
	key := pkitest.Must(rsa.GenerateKey(rand.Reader, 2048))
	for _, algorithm := range []x509.SignatureAlgorithm{x509.SHA256WithRSA, x509.SHA384WithRSA, x509.SHA512WithRSA} {
		var request struct {
			Info      asn1.RawValue
			Algorithm pkix.AlgorithmIdentifier
			Signature asn1.BitString
		}
		template := &x509.CertificateRequest{SignatureAlgorithm: algorithm}
		pkitest.Must(asn1.Unmarshal(pkitest.Must(x509.CreateCertificateRequest(rand.Reader, template, key)), &request))
		request.Algorithm.Parameters = asn1.RawValue{}
		checkSigned(t, algorithm.String(), pkitest.Must(asn1.Marshal(request)))
	}
}

func TestPSSOfOpenSSL(t *testing.T) {
	openssl := testenv.Program(t, "openssl")
	key := filepath.Join(t.TempDir(), "key.pem")
	text := pkitest.KeyPEM(pkitest.Must(rsa.GenerateKey(rand.Reader, 2048)))
	if err := os.WriteFile(key, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for options, accepted := range map[string]bool{
		"-sha256": true, "-sha512": true, "-sha384 -sigopt rsa_pss_saltlen:max": true,
		"-sha256 -sigopt rsa_pss_saltlen:20": true, "-sha256 -sigopt rsa_pss_saltlen:digest": true,
		"-sha1": false, "-sha224": false, "-sha256 -sigopt rsa_mgf1_md:sha1": false,
	} {
		args := strings.Fields("req -new -subj /CN=a -outform DER -sigopt rsa_padding_mode:pss " + options)
		der := pkitest.Must(exec.Command(openssl, append(args, "-key", key)...).Output())
		if accepted {
			checkSigned(t, options, der)
		} else if _, err := pkcs10.Parse(der); err == nil || !strings.Contains(err.Error(), "sign with SHA-256") {
			t.Errorf("%s: %v", options, err)
		}
	}
}
