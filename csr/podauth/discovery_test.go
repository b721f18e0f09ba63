package podauth

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	jose "github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/trust"
)

func TestDiscovery(t *testing.T) {
	var document, keys atomic.Value
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/id/1/.well-known/openid-configuration":
			io.WriteString(w, strings.ReplaceAll(document.Load().(string), "HOST", r.Host))
		case "/keys":
			w.Write(keys.Load().([]byte))
		case "/moved":
			http.Redirect(w, r, "http://"+r.Host+"/keys", http.StatusFound)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer s.Close()
	issuer := s.URL + "/id/1"
	c, err := New(Config{Name: "k", Issuer: issuer, Audiences: []string{tokentest.Audience}, Discovery: true, DiscoveryCAFile: tokentest.File(t, trust.EncodeCertificates(s.Certificate()))})
	if err != nil {
		t.Fatal(err)
	}
	document.Store(`{"issuer": "https://HOST/id/1", "jwks_uri": "https://HOST/keys"}`)
	for _, current := range []string{"p256", "p384"} {
		keys.Store(tokentest.KeySet(t, current))
		if err := c.tokens.Load(t.Context()); err != nil {
			t.Fatal(err)
		}
		for key, alg := range map[string]jose.SignatureAlgorithm{"p256": jose.ES256, "p384": jose.ES384} {
			_, err := c.Authenticate(t.Context(), tokentest.Sign(t, key, key, alg, tokentest.Claims(tokentest.Set("iss", issuer))))
			if (err == nil) != (key == current) {
				t.Errorf("token of %s while %s is published: %v", key, current, err)
			}
		}
	}
	if _, err := (discovery{issuer: issuer}).keySet(t.Context()); err == nil {
		t.Error("an untrusted server was accepted")
	}
	for text, want := range map[string]string{
		`<html>`:                          "not a discovery document",
		`{"issuer": "https://HOST/id/2"}`: "is for issuer",
		`{"issuer": "https://HOST/id/1", "jwks_uri": "http://HOST/keys"}`:     "jwks_uri is not an https URL",
		`{"issuer": "https://HOST/id/1", "jwks_uri": "https://HOST/moved"}`:   "redirected to plain HTTP",
		`{"issuer": "https://HOST/id/1", "jwks_uri": "https://HOST/private"}`: "status 403",
	} {
		document.Store(text)
		if err := c.tokens.Load(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
