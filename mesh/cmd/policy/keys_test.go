package policy

import (
	"bytes"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// issuing is a test fixture: a directory with policies for several JWT issuers, and their key sets.
type issuing struct {
	t    *testing.T
	dir  string
	keys map[string]*ecdsa.PrivateKey
}

const issued = `
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: cart, namespace: shop, labels: {app: cart}}, serviceAccount: cart, ports: [{port: 8080, protocol: http}]}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens, namespace: shop}
spec:
  jwtRules:
  - {issuer: "https://a.example", jwksUri: "https://a.example/keys"}
  - {issuer: "https://b.example?x=y", jwksUri: "https://b.example/keys", fromHeaders: [{name: x-b}]}
  - {issuer: "https://found.example", fromHeaders: [{name: x-found}]}
  - {issuer: "https://inline.example", jwks: '%s', fromHeaders: [{name: x-inline}]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: ann, namespace: shop}
spec:
  rules: [{from: [{source: {requestPrincipals: ["*/ann"]}}]}]
`

func newIssuing(t *testing.T) *issuing {
	i := &issuing{t: t, dir: t.TempDir(), keys: map[string]*ecdsa.PrivateKey{}}
	for _, name := range []string{"a", "b", "found", "inline", "other"} {
		key := pkitest.NewKey()
		i.keys[name] = key
		i.write(name+".json", string(i.set(name)))
	}
	i.write("a.json", "\ufeff"+string(i.set("a"))) // as some editors save it
	i.write("policy.yaml", fmt.Sprintf(issued, i.set("inline")))
	return i
}

func (i *issuing) set(name string) []byte {
	i.t.Helper()
	data, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: i.keys[name].Public(), KeyID: "k", Algorithm: "ES256"}}})
	if err != nil {
		i.t.Fatal(err)
	}
	return data
}

func (i *issuing) path(name string) string { return filepath.Join(i.dir, name) }

func (i *issuing) write(name, text string) string {
	i.t.Helper()
	if err := os.WriteFile(i.path(name), []byte(text), 0o600); err != nil {
		i.t.Fatal(err)
	}
	return i.path(name)
}

// token returns a JWT from issuer, signed with the named key, that expires after ends.
func (i *issuing) token(issuer, key string, ends time.Duration) string {
	i.t.Helper()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: i.keys[key], KeyID: "k"}}, nil)
	if err != nil {
		i.t.Fatal(err)
	}
	s, err := jwt.Signed(signer).Claims(map[string]any{"iss": issuer, "sub": "ann", "exp": time.Now().Add(ends).Unix()}).Serialize()
	if err != nil {
		i.t.Fatal(err)
	}
	return s
}

func (i *issuing) run(args ...string) (string, error) {
	var out bytes.Buffer
	cmd := Command("")
	cmd.SilenceErrors = true
	cmd.SilenceUsage = true
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	err := cmd.Execute()
	return out.String(), err
}

const (
	issuerA      = "https://a.example"
	issuerB      = "https://b.example?x=y"
	issuerFound  = "https://found.example"
	issuerInline = "https://inline.example"
)

// TestExplainWithKeys checks that `policy explain` verifies tokens with the --jwks keys in place of those that a server
// would fetch. Without keys it fails, unless the token is invalid regardless, such as an expired one.
func TestExplainWithKeys(t *testing.T) {
	i := newIssuing(t)
	a := "--jwks=" + issuerA + "=" + i.path("a.json")
	b := "--jwks=" + issuerB + "=" + i.path("b.json")
	found := "--jwks=" + issuerFound + "=" + i.path("found.json")
	for _, c := range []struct {
		name, issuer, key string
		ends              time.Duration
		flags             []string
		want, fails       string
	}{
		{"its key", issuerA, "a", time.Hour, []string{a}, "allowed: ", ""},
		{"of several", issuerB, "b", time.Hour, []string{a, b, found}, "allowed: ", ""},
		{"found by its issuer", issuerFound, "found", time.Hour, []string{found}, "allowed: ", ""},
		{"inline needs none", issuerInline, "inline", time.Hour, nil, "allowed: ", ""},
		{"another's key", issuerA, "b", time.Hour, []string{a, b}, "denied: ", ""},
		{"nobody's key", issuerB, "other", time.Hour, []string{a, b}, "token rejected: ", ""},
		{"expired", issuerA, "a", -time.Hour, []string{a}, "token rejected: it has expired", ""},
		{"expired, no keys", issuerA, "a", -time.Hour, nil, "token rejected: it has expired", ""},
		{"no keys", issuerA, "a", time.Hour, nil, "", `cannot verify a token from "https://a.example": that issuer's keys are fetched by a server and are not available here; supply them with --jwks https://a.example=FILE`},
		{"keys of another", issuerB, "b", time.Hour, []string{a}, "", `cannot verify a token from "https://b.example?x=y"`},
	} {
		file := i.write("token", i.token(c.issuer, c.key, c.ends))
		out, err := i.run(append([]string{"explain", "-f", i.path("policy.yaml"), "--plaintext", "--to", "shop/cart:8080", "--jwt", file}, c.flags...)...)
		if c.fails != "" {
			if err == nil || !strings.Contains(err.Error(), c.fails) || out != "" {
				t.Errorf("%s: got %v, want %s\n%s", c.name, err, c.fails, out)
			}
			continue
		}
		if err != nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: %v\n%s", c.name, err, out)
		}
	}
	// The same applies to a token passed with --header.
	header := "authorization: Bearer " + i.token(issuerA, "a", time.Hour)
	if _, err := i.run("explain", "-f", i.path("policy.yaml"), "--plaintext", "--to", "shop/cart:8080", "--header", header); err == nil || !strings.Contains(err.Error(), "cannot verify a token") {
		t.Errorf("in a header: %v", err)
	}
	if out, err := i.run("compile", "-f", i.path("policy.yaml"), "--for", "shop/cart", a, b, found); err != nil || strings.Contains(out, "does not fetch the keys") {
		t.Errorf("compiled: %v\n%s", err, out)
	}
}

// TestKeysAreReadStrictly checks that a malformed, duplicate, unused or unreadable --jwks value is an error, and that
// the error never includes key material.
func TestKeysAreReadStrictly(t *testing.T) {
	i := newIssuing(t)
	secret := i.write("secret.json", `{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}`)
	for want, flags := range map[string][]string{
		`--jwks "x" should be ISSUER=FILE`:                                    {"x"},
		`--jwks "=x" should be ISSUER=FILE`:                                   {"=x"},
		`--jwks "x=" should be ISSUER=FILE`:                                   {"x="},
		`--jwks: the keys of "https://a.example" are given twice`:             {issuerA + "=" + i.path("a.json"), issuerA + "=" + i.path("b.json")},
		"none.json: no such file":                                             {issuerA + "=" + i.path("none.json")},
		"policy.yaml is not a key set: it is not a JSON object":               {issuerA + "=" + i.path("policy.yaml")},
		"secret.json has only symmetric keys (kty oct)":                       {issuerA + "=" + secret},
		"big.json is larger than 1048576 bytes":                               {issuerA + "=" + i.write("big.json", strings.Repeat(" ", 1<<20+1))},
		"is a directory":                                                      {issuerA + "=" + i.dir},
		`"https://inline.example": its RequestAuthentication has inline keys`: {issuerInline + "=" + i.path("a.json")},
		`"https://c": no RequestAuthentication accepts tokens from that issuer; the issuers with fetched keys are https://a.example, https://b.example?x=y, https://found.example`: {"https://c=" + i.path("a.json")},
	} {
		args := []string{"explain", "-f", i.path("policy.yaml"), "--plaintext", "--to", "shop/cart:8080"}
		for _, f := range flags {
			args = append(args, "--jwks", f)
		}
		if _, err := i.run(args...); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "c2VjcmV0") {
			t.Errorf("%v: got %v, want %s", flags, err, want)
		}
	}
	many := []string{"explain", "-f", i.path("policy.yaml"), "--plaintext", "--to", "shop/cart:8080"}
	for n := range 101 {
		many = append(many, "--jwks", fmt.Sprintf("https://%d=%s", n, i.path("a.json")))
	}
	if _, err := i.run(many...); err == nil || !strings.Contains(err.Error(), "there are 101 issuers; at most 100 are allowed") {
		t.Errorf("many: %v", err)
	}
}

// TestTestsWithKeys checks that `policy test` verifies tokens with the keys in the test's jwks field, and fails without
// them even if the assertion expects a denial.
func TestTestsWithKeys(t *testing.T) {
	i := newIssuing(t)
	assertions := func(jwks string, all ...string) string {
		text := "apiVersion: chancery.dev/v1\nkind: PolicyTest\nmetadata: {name: tokens}\nfiles: [policy.yaml]\n" + jwks + "defaults: {to: \"shop/cart:8080\", from: plaintext}\nassertions:\n"
		for _, one := range all {
			text += "- " + one + "\n"
		}
		return i.write("test.yaml", text)
	}
	good := "{want: allow, token: " + i.token(issuerA, "a", time.Hour) + "}"
	b := "{want: allow, token: " + i.token(issuerB, "b", time.Hour) + "}"
	expired := "{want: deny, token: " + i.token(issuerA, "a", -time.Hour) + "}"
	wrong := "{want: deny, token: " + i.token(issuerA, "b", time.Hour) + "}"
	const keys = "jwks: {\"https://a.example\": a.json, \"https://b.example?x=y\": b.json}\n"
	if out, err := i.run("test", assertions(keys, good, b, expired, wrong)); err != nil || !strings.Contains(out, "4 passed, 0 failed") {
		t.Errorf("%v\n%s", err, out)
	}
	for _, c := range []struct{ jwks, one, want string }{
		{"", wrong, `assertions[0]: cannot verify a token from "https://a.example": that issuer's keys are fetched by a server and are not available here; supply them with the test's jwks field, as jwks: {"https://a.example": FILE}`},
		{keys, "{want: allow, token: " + i.token(issuerFound, "found", time.Hour) + "}", `cannot verify a token`},
		{"jwks: {\"https://a.example\": none.json}\n", good, `jwks: "https://a.example": open `},
		{"jwks: [a.json]\n", good, "jwks should be a mapping"},
	} {
		out, err := i.run("test", assertions(c.jwks, c.one))
		if err == nil || !strings.Contains(out+err.Error(), c.want) {
			t.Errorf("got %v, want %s\n%s", err, c.want, out)
		}
	}
}
