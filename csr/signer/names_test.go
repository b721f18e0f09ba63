package signer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestRefusedNamesAreDescribed(t *testing.T) {
	key := pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	for want, template := range map[string]*x509.CertificateRequest{
		`subject has "CN=web"`:              {Subject: pkix.Name{CommonName: "web"}},
		`the DNS name "web"`:                {DNSNames: []string{"web"}},
		`the IP address 10.0.0.1`:           {IPAddresses: []net.IP{{10, 0, 0, 1}}},
		`the email address "a@example.org"`: {EmailAddresses: []string{"a@example.org"}},
	} {
		der := pkitest.Must(x509.CreateCertificateRequest(rand.Reader, template, key))
		if _, err := namesOf(pkitest.Must(pkcs10.Parse(der))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %s", err, want)
		}
	}
}
