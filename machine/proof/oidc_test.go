package proof

import (
	"crypto/elliptic"
	"encoding/base64"
	"encoding/json"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// gceConfig starts an HTTPS issuer, whose discovery document edit may change.
func gceConfig(t *testing.T, edit func(map[string]string)) OIDCConfig {
	mux := http.NewServeMux()
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	doc := map[string]string{"issuer": server.URL + "/tenant", "jwks_uri": server.URL + "/keys"}
	if edit != nil {
		edit(doc)
	}
	keys := tokentest.KeySet(t, "rsa", "p256")
	mux.HandleFunc("/tenant/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(doc)
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { w.Write(keys) })
	var c OIDCConfig
	if err := config.Decode([]byte(`
audiences: [chancery]
claims:
  google.compute_engine.project_number: 739419398126
  email: ["*@shop.iam.gserviceaccount.com", ops@example.org]
id: /gce/{google.compute_engine.project_id}/sa-{email|user}
name: "{google.compute_engine.instance_name}"
`), &c); err != nil {
		t.Fatal(err)
	}
	c.Issuer = server.URL + "/tenant"
	c.Roots = tokentest.File(t, trust.EncodeCertificates(server.Certificate()))
	return c
}

func gceClaims(issuer string, changes ...func(tokentest.Object)) tokentest.Object {
	c := tokentest.Object{
		"iss": issuer, "aud": "chancery", "sub": "107517467455664443765", "exp": time.Now().Add(time.Hour).Unix(),
		"email": "web@shop.iam.gserviceaccount.com", "email_verified": true,
		"google": tokentest.Object{"compute_engine": tokentest.Object{
			"project_id": "shop", "project_number": 739419398126, "instance_name": "web-1",
		}},
	}
	for _, change := range changes {
		change(c)
	}
	return c
}

func TestOIDC(t *testing.T) {
	c := gceConfig(t, nil)
	o := pkitest.Must(NewOIDC(c, nil))
	sign := func(changes ...func(tokentest.Object)) string {
		return tokentest.Sign(t, "rsa", "rsa", jose.RS256, gceClaims(c.Issuer, changes...))
	}
	got, err := o.Verify(t.Context(), sign(), time.Now())
	if err != nil || got.Path != "/gce/shop/sa-web" || got.Name != "web-1" || got.Subject != "107517467455664443765" {
		t.Fatalf("got %+v, %v", got, err)
	}
	in := func(d time.Duration) int64 { return time.Now().Add(d).Unix() }
	for name, tc := range map[string]struct{ token, reason string }{
		"not a token":   {"hello", csr.ReasonTokenMalformed},
		"too large":     {sign(tokentest.Set("x", strings.Repeat("x", 20000))), csr.ReasonTokenMalformed},
		"no expiry":     {sign(tokentest.Unset("exp")), csr.ReasonTokenMalformed},
		"no subject":    {sign(tokentest.Unset("sub")), csr.ReasonTokenMalformed},
		"unknown key":   {tokentest.Sign(t, "rsa2", "rsa2", jose.RS256, gceClaims(c.Issuer)), csr.ReasonTokenKey},
		"wrong key":     {tokentest.Sign(t, "rsa2", "rsa", jose.RS256, gceClaims(c.Issuer)), csr.ReasonTokenSignature},
		"issuer":        {sign(tokentest.Set("iss", c.Issuer+"/")), csr.ReasonTokenIssuer},
		"audience":      {sign(tokentest.Set("aud", []string{"vault"})), csr.ReasonTokenAudience},
		"expired":       {sign(tokentest.Set("exp", in(-time.Second))), csr.ReasonTokenExpired},
		"not yet valid": {sign(tokentest.Set("nbf", in(time.Minute))), csr.ReasonTokenExpired},
		"long-lived":    {sign(tokentest.Set("exp", in(48*time.Hour))), ReasonTokenLifetime},
		"other project": {sign(tokentest.Set("email", "web@shop.iam.gserviceaccount.com.example")), ReasonClaim},
		"literal dots":  {sign(tokentest.Set("email", "ops@exampleXorg")), ReasonClaim},
		"unverified":    {sign(tokentest.Set("email_verified", false)), ReasonClaim},
		"missing claim": {sign(tokentest.Unset("google")), ReasonClaim},
		"added segment": {sign(tokentest.Set("email", "a/b@shop.iam.gserviceaccount.com")), ReasonClaim},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := o.Verify(t.Context(), tc.token, time.Now())
			tokentest.WantDenial(t, err, codes.Unauthenticated, tc.reason)
			if strings.Contains(err.Error(), tc.token) {
				t.Errorf("the error quotes the token: %v", err)
			}
		})
	}
}

func TestAlteredSignatureIsTheSameUse(t *testing.T) {
	c := gceConfig(t, nil)
	o := pkitest.Must(NewOIDC(c, nil))
	token := tokentest.Sign(t, "p256", "p256", jose.ES256, gceClaims(c.Issuer))
	cut := strings.LastIndex(token, ".") + 1
	signature := pkitest.Must(base64.RawURLEncoding.DecodeString(token[cut:]))
	new(big.Int).Sub(elliptic.P256().Params().N, new(big.Int).SetBytes(signature[32:])).FillBytes(signature[32:])
	use := func(token string) string { return pkitest.Must(o.Verify(t.Context(), token, time.Now())).Use }
	if use(token) != use(token[:cut]+base64.RawURLEncoding.EncodeToString(signature)) {
		t.Error("a token with a negated signature is not recognized as a replay")
	}
	if use(token) == use(tokentest.Sign(t, "p256", "p256", jose.ES256, gceClaims(c.Issuer, tokentest.Set("jti", "2")))) {
		t.Error("another token counts as a replay")
	}
}

func TestDiscoveryIsChecked(t *testing.T) {
	for want, edit := range map[string]func(map[string]string){
		"is for issuer":       func(d map[string]string) { d["issuer"] += "2" },
		"is not an https URL": func(d map[string]string) { d["jwks_uri"] = strings.Replace(d["jwks_uri"], "s:", ":", 1) },
		"status 404":          func(d map[string]string) { d["jwks_uri"] += "2" },
	} {
		c := gceConfig(t, edit)
		token := tokentest.Sign(t, "rsa", "rsa", jose.RS256, gceClaims(c.Issuer))
		_, err := pkitest.Must(NewOIDC(c, nil)).Verify(t.Context(), token, time.Now())
		if tokentest.WantDenial(t, err, codes.Unavailable, csr.ReasonNotReady); !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRefusedURLsAreRedacted(t *testing.T) {
	for _, address := range []string{
		"https://user:secret@issuer.example/keys", "https://user:secret@issuer.example:x/", "/keys?token=secret",
		"http://issuer.example/keys?token=secret",
	} {
		if err := checkURL(address); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestRemovedKeyStopsVerifying(t *testing.T) {
	file := tokentest.File(t, tokentest.KeySet(t, "p256"))
	synctest.Test(t, func(t *testing.T) {
		o := pkitest.Must(NewOIDC(OIDCConfig{
			Issuer: "corp", Audiences: []string{"chancery"}, Claims: map[string]Patterns{"sub": {"*"}},
			KeysFile: file,
		}, nil))
		token := tokentest.Sign(t, "p256", "p256", jose.ES256, gceClaims("corp"))
		pkitest.Must(o.Verify(t.Context(), token, time.Now()))
		if err := os.WriteFile(file, tokentest.KeySet(t, "p384"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(keysMaxAge + time.Second)
		_, err := o.Verify(t.Context(), token, time.Now())
		tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonTokenKey)
	})
}

func TestInvalidOIDCConfig(t *testing.T) {
	const rest = "issuer: https://issuer.invalid\naudiences: [a]\n"
	for yaml, want := range map[string]string{
		"audiences: [a]":                 "issuer is missing",
		"issuer: https://issuer.invalid": "audiences is missing",
		rest:                             "anyone with a token",
		"issuer: http://issuer.invalid\naudiences: [a]\nclaims: {a: b}": "must use https",
		rest + "claims: {sub: }":                      "claims.sub has no value",
		rest + "claims: {google: {a: b}}":             "a.b.c",
		rest + "claims: {sub: 107517467455664443765}": "in quotes",
	} {
		var c OIDCConfig
		err := config.Decode([]byte(yaml), &c)
		if err == nil {
			_, err = NewOIDC(c, nil)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", yaml, err, want)
		}
	}
}
