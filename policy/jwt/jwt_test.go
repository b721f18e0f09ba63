package jwt_test

import (
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
)

// TestNobodyHasTheKeyOfNoKeys derives the public key in NoKeys again: x is the first hash of a fixed phrase that lies
// on the curve, and y is even. Choosing the phrase gives no knowledge of the private key.
func TestNobodyHasTheKeyOfNoKeys(t *testing.T) {
	var set struct{ Keys []struct{ X, Y string } }
	if err := json.Unmarshal([]byte(jwt.NoKeys), &set); err != nil || len(set.Keys) != 1 {
		t.Fatal(err, len(set.Keys))
	}
	p := elliptic.P256().Params()
	for i := range 100 {
		h := sha256.Sum256(fmt.Appendf(nil, "chancery: no keys were fetched yet %d", i))
		x := new(big.Int).SetBytes(h[:])
		if x.Cmp(p.P) >= 0 {
			continue
		}
		y := new(big.Int).Exp(x, big.NewInt(3), p.P)
		y.Sub(y, new(big.Int).Mul(big.NewInt(3), x)).Add(y, p.B).Mod(y, p.P)
		if y = y.ModSqrt(y, p.P); y == nil {
			continue
		}
		if y.Bit(0) == 1 {
			y.Sub(p.P, y)
		}
		if set.Keys[0].X != b64(x.FillBytes(make([]byte, 32))) || set.Keys[0].Y != b64(y.FillBytes(make([]byte, 32))) {
			t.Fatalf("the point is another: %+v", set.Keys[0])
		}
		if s, err := jwt.ParseKeys(jwt.NoKeys); err != nil || s.Len() != 1 {
			t.Fatal(s, err)
		}
		return
	}
	t.Fatal("no point in 100 hashes")
}

func bearer(token string) *policy.Request {
	return &policy.Request{Method: "GET", Host: "app", Path: "/", Headers: map[string][]string{"authorization": {"Bearer " + token}}}
}

func TestVerify(t *testing.T) {
	k := key(t, "ES256", "e")
	now := time.Now()
	v := jwt.New([]*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: one, JWKS: keySet(t, k), Audiences: []string{"app"}}}}})
	for _, tt := range []struct {
		name   string
		token  string
		status int
		why    string
	}{
		{"good", k.token(t, claimsOf(one)), 0, ""},
		{"60 s late", k.token(t, claimsOf(one, "exp", now.Unix()-60)), 0, ""},
		{"61 s late", k.token(t, claimsOf(one, "exp", now.Unix()-61)), 401, "expired"},
		{"60 s early", k.token(t, claimsOf(one, "nbf", now.Unix()+60)), 0, ""},
		{"61 s early", k.token(t, claimsOf(one, "nbf", now.Unix()+61)), 401, "not valid yet"},
		{"another audience", k.token(t, claimsOf(one, "aud", "x")), 403, "another audience"},
		{"another issuer", k.token(t, claimsOf(two)), 401, "issuer"},
		{"another key", newSigner(t, "ES256", "e").token(t, claimsOf(one)), 401, "does not verify with any key"},
		{"another kid", newSigner(t, "ES256", "z").token(t, claimsOf(one)), 401, "no key with its kid"},
		{"alg none", b64([]byte(`{"alg":"none"}`)) + "." + b64([]byte(`{"iss":"`+one+`","aud":"app"}`)) + ".AA", 401, "alg"},
		{"too long", strings.Repeat("a", 70_000), 401, "longer"},
		{"no token at all", "", 401, "three sections"},
	} {
		r := bearer(tt.token)
		o := v.Verify(r, now)
		if o.Status != tt.status || !strings.Contains(r.BadToken, tt.why) || (tt.status == 0) != (r.Claims["sub"] == "alice") {
			t.Errorf("%s: status %d, bad token %q, claims %v; want %d and %q", tt.name, o.Status, r.BadToken, r.Claims, tt.status, tt.why)
		}
		if tt.status == 0 && (r.Headers["authorization"] != nil || !slices.Equal(o.RemoveHeaders, []string{"authorization"})) {
			t.Errorf("%s: the token is forwarded: %v %v", tt.name, r.Headers, o)
		}
	}
}

// TestKeysThatAreNotThere checks that a rule whose key set is missing, malformed, empty or the NoKeys placeholder
// rejects tokens, but still accepts requests without one.
func TestKeysThatAreNotThere(t *testing.T) {
	token := key(t, "ES256", "e").token(t, claimsOf(one))
	for _, keys := range []string{"", "{", `{"keys":[]}`, jwt.NoKeys} {
		v := jwt.New([]*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: one, JWKS: keys}}}})
		r := bearer(token)
		if o := v.Verify(r, time.Now()); o.Status != http.StatusUnauthorized || r.BadToken == "" || r.Claims != nil {
			t.Errorf("keys %q: %+v %+v", keys, o, r)
		}
		r = &policy.Request{Method: "GET", Path: "/"}
		if o := v.Verify(r, time.Now()); o.Status != 0 || r.BadToken != "" || r.Claims != nil {
			t.Errorf("keys %q: a request without a token: %+v %+v", keys, o, r)
		}
	}
}

func TestParseKeysErrors(t *testing.T) {
	rs := key(t, "RS256", "r")
	es := key(t, "ES256", "e")
	ed := key(t, "EdDSA", "d")
	hs := key(t, "HS256", "h")
	other := key(t, "ES384", "e384")
	for _, tt := range []struct {
		name, keys, want string
	}{
		{"nothing", ``, "not a JSON object"},
		{"a list", `[]`, "not a JSON object"},
		{"no keys", `{}`, `no "keys"`},
		{"keys of text", `{"keys":"x"}`, `"keys" is not a list`},
		{"null", `{"keys":null}`, `"keys" is not a list`},
		{"empty", `{"keys":[]}`, `"keys" is empty`},
		{"text in it", `{"keys":["x"]}`, "keys[0]: it is not a JSON object"},
		{"no kty", keySet(t, rs.with("kty", nil)), `keys[0]: "kty" is missing`},
		{"kty number", keySet(t, rs.with("kty", 5)), `"kty" is not a string`},
		{"kty other", keySet(t, rs.with("kty", "rsa")), "is not RSA, EC"},
		{"RSA no n", keySet(t, rs.with("n", nil)), `"n" is missing`},
		{"RSA n no base64", keySet(t, rs.with("n", "$")), `"n" is not base64url`},
		{"RSA e", keySet(t, rs.with("e", b64([]byte{5}))), `"e" is neither`},
		{"RSA short", keySet(t, rs.with("n", b64([]byte{1, 2, 3}))), "17 bits"},
		{"RSA long", keySet(t, rs.with("n", b64(slices.Repeat([]byte{255}, 2000)))), "16000 bits"},
		{"RSA alg", keySet(t, rs.with("alg", "ES256")), `alg "ES256"`},
		{"EC alg", keySet(t, es.with("alg", "RS256")), `alg "RS256"`},
		{"EC alg of another curve", keySet(t, es.with("alg", "ES384")), `is invalid for curve "P-256"`},
		{"EC crv", keySet(t, es.with("crv", "secp256k1")), "crv"},
		{"EC crv number", keySet(t, es.with("crv", 5)), `"crv" is not a string`},
		{"EC no y", keySet(t, es.with("y", nil)), `"y" is missing`},
		{"EC y of another", keySet(t, es.with("y", other.jwk["y"])), "not a point on the curve"},
		{"EC swapped", keySet(t, es.with("x", es.jwk["y"])), "not a point on the curve"},
		{"OKP crv", keySet(t, ed.with("crv", "X25519")), "not Ed25519"},
		{"OKP short", keySet(t, ed.with("x", "AAAA")), "3 bytes"},
		{"OKP alg", keySet(t, ed.with("alg", "ES256")), "OKP"},
		{"secret empty", keySet(t, hs.with("k", "")), `"k" is empty`},
		{"secret alg", keySet(t, hs.with("alg", "RS256")), "invalid for symmetric keys"},
		{"certificates that are none", `{"a":"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"}`, `certificate "a"`},
	} {
		_, err := jwt.ParseKeys(tt.keys)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v; want %q", tt.name, err, tt.want)
		}
		if err != nil && strings.Contains(err.Error(), fmt.Sprint(hs.jwk["k"])) {
			t.Errorf("%s: the error has the secret", tt.name)
		}
	}
}

// TestPublic checks that the key set returned by Public verifies the same tokens as the original, except that it omits
// symmetric keys.
func TestPublic(t *testing.T) {
	var all []*signer
	for _, alg := range []string{"RS256", "PS384", "ES256", "ES384", "ES512", "EdDSA"} {
		all = append(all, key(t, alg, "k "+alg))
	}
	hs := key(t, "HS256", "h")
	set := must(jwt.ParseKeys(keySet(t, append(all, hs)...)))
	public := set.Public()
	if strings.Contains(public, fmt.Sprint(hs.jwk["k"])) || strings.Contains(public, `"oct"`) {
		t.Error("the secret is written")
	}
	if again := must(jwt.ParseKeys(public)); again.Len() != len(all) || again.Public() != public {
		t.Errorf("read again it is another: %d keys", again.Len())
	}
	v := jwt.New([]*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: one, JWKS: public}}}})
	for _, k := range all {
		if r := bearer(k.token(t, claimsOf(one))); v.Verify(r, time.Now()).Status != 0 {
			t.Errorf("%s: %s", k.alg, r.BadToken)
		}
	}
	if r := bearer(hs.token(t, claimsOf(one))); v.Verify(r, time.Now()).Status == 0 {
		t.Error("a token by the secret is taken")
	}
	if only := must(jwt.ParseKeys(keySet(t, hs))); only.Public() != "" {
		t.Errorf("a set of secrets alone is written as %q", only.Public())
	}
}

// certificates returns a key set as a map from key ID to PEM certificate, the format that some issuers publish.
func certificates(k *signer) string {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)}
	private := k.private.(*rsa.PrivateKey)
	der := must(x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private))
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	return string(must(json.Marshal(map[string]string{"r": text, "other": text})))
}

func TestCertificates(t *testing.T) {
	k := key(t, "RS256", "r")
	keys := certificates(k)
	for _, keys := range []string{keys, must(jwt.ParseKeys(keys)).Public()} {
		v := jwt.New([]*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: one, JWKS: keys}}}})
		if r := bearer(k.token(t, claimsOf(one))); v.Verify(r, time.Now()).Status != 0 {
			t.Error(r.BadToken)
		}
	}
}

// An error explains what is wrong with a token without quoting any of it.
func TestErrorsDoNotQuoteTokens(t *testing.T) {
	k := key(t, "ES256", "e")
	const marked = "MARKEDSECRET"
	v := jwt.New([]*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: one, JWKS: keySet(t, k)}}}})
	for _, token := range []string{
		marked, marked + "." + marked + "." + marked,
		k.raw(t, "ES256", `{"alg":"`+marked+`"}`, `{}`), k.raw(t, "ES256", `{"alg":"ES256","kid":["`+marked+`"]}`, `{}`),
		k.raw(t, "ES256", `{"alg":"ES256","kid":"`+marked+`"}`, `{"iss":"`+one+`"}`), k.raw(t, "ES256", `{"alg":"ES256"}`, `{"iss":"`+marked+`"}`),
		k.raw(t, "ES256", `{"alg":"ES256"}`, `{"sub":["`+marked+`"]}`), k.raw(t, "ES256", `{"alg":"ES256"}`, marked),
		k.raw(t, "ES256", `{"alg":"ES256"}`, `{"exp":"`+marked+`"}`),
	} {
		r := bearer(token)
		if v.Verify(r, time.Now()); r.BadToken == "" || strings.Contains(r.BadToken, marked) {
			t.Errorf("it says %q", r.BadToken)
		}
	}
}

func FuzzVerify(f *testing.F) {
	k := key(f, "ES256", "e")
	rules := []policy.JWTRule{{Issuer: one, JWKS: keySet(f, k), OutputPayloadToHeader: "x-out", FromHeaders: []policy.JWTHeader{{Name: "x-token"}, {Name: "x-other", Prefix: "P "}}, FromParams: []string{"t"}, FromCookies: []string{"c"}}}
	v := jwt.New([]*policy.RequestAuthentication{{Rules: rules}})
	forger := newSigner(f, "ES256", "e")
	f.Add("x.y.z", "/?t=a%2", "c=1; c=\"")
	f.Add(forger.token(f, claimsOf(one)), "/?t=&&=&%", "c")
	f.Add(b64([]byte(`{"alg":"ES256"}`))+"."+b64([]byte(`{"iss":"`+one+`","exp":1e999}`))+".AAAA", "", "=;=;")
	f.Fuzz(func(t *testing.T, token, path, cookie string) {
		r := &policy.Request{Method: "GET", Path: path, Headers: map[string][]string{"x-token": {token}, "x-other": {"P " + token, token}, "cookie": {cookie}}}
		v.Verify(r, time.Now())
		if r.Claims != nil {
			t.Errorf("claims of a token that nobody signed: %v", r.Claims)
		}
	})
}

func FuzzParseKeys(f *testing.F) {
	for _, alg := range []string{"RS256", "ES256", "ES512", "EdDSA", "HS256"} {
		f.Add(keySet(f, key(f, alg, "k")))
	}
	f.Add(jwt.NoKeys)
	f.Add(`{"a":"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"}`)
	f.Fuzz(func(t *testing.T, text string) {
		s, err := jwt.ParseKeys(text)
		if err != nil {
			return
		}
		public := s.Public()
		if public == "" {
			return
		}
		again, err := jwt.ParseKeys(public)
		if err != nil || again.Public() != public {
			t.Errorf("what is written is read as another: %v\n%s", err, public)
		}
	})
}

// TestCustomSeesHeadersAsTheyCame checks that CUSTOM rules see the original headers, because proxies call providers
// before they verify tokens. DENY rules see the headers derived from claims, but not the token's header.
func TestCustomSeesHeadersAsTheyCame(t *testing.T) {
	k := key(t, "ES256", "e")
	has := func(header string) []policy.Rule {
		return []policy.Rule{{When: policy.Clause{{Field: policy.FieldHeader, Key: []string{header}, Values: []policy.Value{{Type: policy.Present}}}}}}
	}
	set := func(provider string, deny string) *policy.Set {
		return &policy.Set{
			Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase, Providers: map[string]policy.Provider{"p": {Type: "grpc", Service: "p.ns.svc", Port: 1}}},
			Peer: policy.PeerModes{Mode: policy.Permissive},
			Authorizations: []*policy.Authorization{
				{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "ns", Name: "ask"}, Action: policy.Custom, Provider: provider, Rules: has("authorization")},
				{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "ns", Name: "deny"}, Action: policy.Deny, Rules: has(deny)},
			},
			Requests: []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "ns", Name: "jwt"}, Rules: []policy.JWTRule{{
				Issuer: one, JWKS: keySet(t, k), OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-sub", Claim: "sub"}},
			}}}},
		}
	}
	for _, tt := range []struct {
		name, provider, deny string
		token                bool
		want                 policy.Outcome
		by                   string
	}{
		{"asked for the token's header", "p", "x-other", true, policy.NeedsExternal, "ask"},
		{"no token", "p", "x-other", false, policy.Allowed, ""},
		{"a provider that is not there", "none", "x-other", true, policy.Denied, "ask"},
		{"the token's header is gone for DENY", "p", "authorization", true, policy.NeedsExternal, "ask"},
		{"what was made of it is there for DENY", "p", "x-sub", true, policy.Denied, "deny"},
		{"what was made of it cannot be sent", "p", "x-sub", false, policy.Allowed, ""},
	} {
		e, err := policy.NewEffective(set(tt.provider, tt.deny))
		if err != nil {
			t.Fatal(err)
		}
		r := &policy.Request{Method: "GET", Host: "app", Path: "/", Headers: map[string][]string{"x-sub": {"forged"}}}
		if tt.token {
			r.Headers["authorization"] = []string{"Bearer " + k.token(t, claimsOf(one))}
		}
		jwt.New(e.Set().Requests).Verify(r, time.Now())
		q := policy.Query{Capability: policy.HTTP, Request: r}
		d := e.Decide(q)
		if d.Outcome != tt.want || (d.Policy == nil) != (tt.by == "") || (d.Policy != nil && d.Policy.Name != tt.by) {
			t.Errorf("%s: %+v, want %s by %q", tt.name, d, tt.want, tt.by)
		}
		for _, x := range e.Explain(q).Tried {
			if x.Action == policy.Custom && x.Matched != tt.token {
				t.Errorf("%s: explained as %+v", tt.name, x)
			}
		}
	}
}
