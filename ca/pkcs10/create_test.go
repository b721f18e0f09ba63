package pkcs10

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"net/url"
	"strings"
	"testing"
)

func TestCreateSignsWhatCryptoX509Would(t *testing.T) {
	p256, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	p384, _ := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	_, ed, _ := ed25519.GenerateKey(rand.Reader)
	for _, key := range []crypto.Signer{p256, p384, ed} {
		for _, length := range []int{1, 200, 2000} {
			uri := &url.URL{Scheme: "spiffe", Host: "td", Path: "/" + strings.Repeat("a", length)}
			der, err := Create(key, uri.String())
			if err != nil {
				t.Fatal(err)
			}
			got, err := x509.ParseCertificateRequest(der)
			if err != nil {
				t.Fatal(err)
			}
			want, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{URIs: []*url.URL{uri}}, key)
			if err = errors.Join(err, got.CheckSignature()); err != nil {
				t.Fatal(err)
			}
			if !bytes.Contains(want, got.RawTBSCertificateRequest) {
				t.Errorf("%T: got %x, want %x", key, der, want)
			}
		}
	}
}
