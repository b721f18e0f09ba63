package pki_test

import (
	"bytes"
	"crypto/mldsa"
	"encoding/base64"
	"encoding/pem"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/smallstep/pkcs7"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func labeled(label string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der})
}

// opensslKey returns the DER of a test key that OpenSSL 3.5 wrote with
// `openssl pkey -provparam ml-dsa.output_formats=FORMAT`. The default format is seed-priv.
func opensslKey(name string) []byte {
	block, _ := pem.Decode(pkitest.Must(os.ReadFile("testdata/mldsa/" + name + ".pem")))
	return block.Bytes
}

func TestOpenSSLsMLDSAKeys(t *testing.T) {
	for _, name := range []string{"44-seed-priv", "65-seed-priv", "87-seed-priv", "44-bare-seed"} {
		want := pkitest.Must(trust.ParseKey(opensslKey(name[:2] + "-seed-only")))
		der := opensslKey(name)
		for _, file := range [][]byte{der, labeled("PRIVATE KEY", der), base64.StdEncoding.AppendEncode(nil, der)} {
			if got, err := trust.ParseKey(file); err != nil || !want.(*mldsa.PrivateKey).Equal(got) {
				t.Errorf("%s: another key, or %v", name, err)
			}
		}
	}
	refused := func(der []byte, want string) {
		t.Helper()
		for _, file := range [][]byte{der, labeled("PRIVATE KEY", der)} {
			if _, err := trust.ParseKey(file); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v; want %q", err, want)
			}
		}
	}
	for _, format := range []string{"priv-only", "oqskeypair", "bare-priv"} {
		refused(opensslKey("44-"+format), "expanded ML-DSA key without its seed")
	}
	both := opensslKey("44-seed-priv")
	expanded := len(both) - 2560
	for _, at := range []int{expanded - 5, expanded, expanded + 32, expanded + 127} { // the seed, rho, K and tr
		damaged := slices.Clone(both)
		damaged[at] ^= 1
		refused(damaged, "do not belong together")
	}
}

func TestPaddedCertificates(t *testing.T) {
	a := pkitest.New(t, "a", nil).Cert.Raw
	b := pkitest.New(t, "b", nil).Cert.Raw
	for _, fill := range []byte{0, 0xff} {
		padding := bytes.Repeat([]byte{fill}, 700)
		der := slices.Concat(a, padding, b, padding)
		for _, file := range [][]byte{
			der, base64.StdEncoding.AppendEncode(nil, der),
			slices.Concat(labeled("CERTIFICATE", slices.Concat(a, padding)), labeled("CERTIFICATE", b)),
		} {
			got, err := trust.ParseCertificates(file)
			if err != nil || len(got) != 2 || !bytes.Equal(got[0].Raw, a) || !bytes.Equal(got[1].Raw, b) {
				t.Errorf("padded with %x: got %d certificates, %v", fill, len(got), err)
			}
		}
		for _, file := range [][]byte{padding, slices.Concat(a, padding, b[:99]), labeled("CERTIFICATE", der)} {
			if _, err := trust.ParseCertificates(file); err == nil {
				t.Errorf("padded with %x: a part of a file was skipped", fill)
			}
		}
	}
}

func TestPKCS7IsRecognizedByItsContents(t *testing.T) {
	der := pkitest.Must(pkcs7.DegenerateCertificate(pkitest.New(t, "root", nil).Cert.Raw))
	ber := slices.Concat([]byte{0x30, 0x80}, der[4:], []byte{0, 0})
	for i, file := range [][]byte{
		der, labeled("PKCS7", der), labeled("CERTIFICATE", der), labeled("CERTIFICATE", ber),
		labeled("PKCS #7 SIGNED DATA", der),
	} {
		if _, err := trust.ParseCertificates(file); err == nil || !strings.Contains(err.Error(), "-print_certs") {
			t.Errorf("file %d: got %v", i, err)
		}
	}
}

func TestACAFileMayHaveAsManyRootsAsASystem(t *testing.T) {
	file := strings.Repeat("# a comment\n"+pkitest.PEM(pkitest.New(t, "root", nil)), 200)
	if got, err := pki.ParseCAFile([]byte(file)); len(got) != 200 {
		t.Errorf("got %d certificates, %v", len(got), err)
	}
}
