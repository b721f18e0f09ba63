package kubeauth

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/trust"
)

// A session's name goes into a URL of the API server, and its request decides which key may use it.
func FuzzSession(f *testing.F) {
	der, err := x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), tokentest.Keys()["p256"])
	if err != nil {
		f.Fatal(err)
	}
	request := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	name := roles.SessionPrefix + strings.Repeat("a", 32)
	f.Add(name, request)
	f.Add(name+"/../x", request[:80])
	f.Add(name+"\n", der)
	f.Fuzz(func(t *testing.T, name string, request []byte) {
		if sessionName.MatchString(name) && url.PathEscape(name) != name {
			t.Errorf("accepted the name %q", name)
		}
		if trust.SameKey(tokentest.Keys()["p384"].Public(), requestKey(request)) {
			t.Error("the request matches a key that it does not hold")
		}
	})
}
