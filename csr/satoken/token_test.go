package satoken

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestVerifyAlgorithms(t *testing.T) {
	c := fileVerifier(t, "rsa", "p256", "p384", "p521", "ed")
	for alg, key := range map[jose.SignatureAlgorithm]string{
		jose.RS256: "rsa", jose.RS384: "rsa", jose.RS512: "rsa", jose.PS256: "rsa", jose.PS384: "rsa", jose.PS512: "rsa",
		jose.ES256: "p256", jose.ES384: "p384", jose.ES512: "p521", jose.EdDSA: "ed",
	} {
		got, err := verify(t, c, tokentest.Sign(t, key, key, alg, tokentest.Claims()))
		if err != nil {
			t.Errorf("%s: %v", alg, err)
			continue
		}
		if got.Expiry.Before(time.Now()) {
			t.Errorf("%s: the token is said to end at %s", alg, got.Expiry)
		}
		got.Expiry = time.Time{}
		want := csr.Caller{
			ServiceAccountUID: "sa-uid",
			Namespace:         "foo", ServiceAccount: "web", PodName: "web-0", PodUID: "uid-0", Node: "node-1",
			CredentialID: "JTI=6c3b4d7e-0000-4000-8000-000000000001",
		}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", alg, got, want)
		}
	}
}

func TestVerifyClaims(t *testing.T) {
	c := fileVerifier(t, "rsa", "p256")
	now := time.Now().Unix()
	for name, tc := range map[string]struct {
		change func(tokentest.Object)
		reason string // empty: accepted
	}{
		"as it is":                     {func(tokentest.Object) {}, ""},
		"issuer with a slash":          {tokentest.Set("iss", tokentest.Issuer+"/"), csr.ReasonTokenIssuer},
		"issuer missing":               {tokentest.Unset("iss"), csr.ReasonTokenIssuer},
		"issuer in capitals":           {func(c tokentest.Object) { delete(c, "iss"); c["ISS"] = tokentest.Issuer }, csr.ReasonTokenIssuer},
		"audience as a string":         {tokentest.Set("aud", "chancery"), ""},
		"audience among others":        {tokentest.Set("aud", []string{"vault", "chancery"}), ""},
		"audience of somebody else":    {tokentest.Set("aud", []string{"vault"}), csr.ReasonTokenAudience},
		"audience that has ours in it": {tokentest.Set("aud", []string{"istio-ca2"}), csr.ReasonTokenAudience},
		"audience missing":             {tokentest.Unset("aud"), csr.ReasonTokenAudience},
		"audience null":                {tokentest.Set("aud", nil), csr.ReasonTokenAudience},
		"audience a number":            {tokentest.Set("aud", 7), csr.ReasonTokenMalformed},
		"expired":                      {tokentest.Set("exp", now-1), csr.ReasonTokenExpired},
		"no expiry":                    {tokentest.Unset("exp"), csr.ReasonTokenMalformed},
		"expiry null":                  {tokentest.Set("exp", nil), csr.ReasonTokenMalformed},
		"expiry a string":              {tokentest.Set("exp", "9999999999"), csr.ReasonTokenMalformed},
		"expiry beyond time":           {tokentest.Set("exp", 1e300), csr.ReasonTokenMalformed},
		"expiry negative":              {tokentest.Set("exp", -1), csr.ReasonTokenMalformed},
		"expiry with a fraction":       {tokentest.Set("exp", float64(now)+60.5), ""},
		"not yet, within leeway":       {tokentest.Set("nbf", now+20), ""},
		"not yet":                      {tokentest.Set("nbf", now+60), csr.ReasonTokenExpired},
		"issued in the future":         {tokentest.Set("iat", now+60), csr.ReasonTokenExpired},
		"no nbf and iat":               {func(c tokentest.Object) { delete(c, "nbf"); delete(c, "iat") }, ""},
		"no jti":                       {tokentest.Unset("jti"), ""},
		"jti with a line break":        {tokentest.Set("jti", "a\nb"), csr.ReasonTokenMalformed},
		"subject a user":               {tokentest.Set("sub", "admin"), csr.ReasonTokenMalformed},
		"subject too short":            {tokentest.Set("sub", "system:serviceaccount:foo"), csr.ReasonTokenMalformed},
		"subject too long":             {tokentest.Set("sub", "system:serviceaccount:foo:web:x"), csr.ReasonTokenMalformed},
		"subject of another account":   {tokentest.Set("sub", "system:serviceaccount:foo:root"), csr.ReasonTokenMalformed},
		"another namespace":            {tokentest.SetKube("namespace", "bar"), csr.ReasonTokenMalformed},
		"another account":              {tokentest.SetKube("serviceaccount", tokentest.Object{"name": "root"}), csr.ReasonTokenMalformed},
		"no kubernetes.io":             {tokentest.Unset("kubernetes.io"), ""},
		"kubernetes.io empty":          {tokentest.Set("kubernetes.io", tokentest.Object{}), ""},
		"account with dots":            {func(c tokentest.Object) { account(c, "foo", "web.v2") }, ""},
		"account with a slash":         {func(c tokentest.Object) { account(c, "foo", "web/x") }, csr.ReasonTokenMalformed},
		"namespace with a dot":         {func(c tokentest.Object) { account(c, "foo.bar", "web") }, csr.ReasonTokenMalformed},
		"namespace in capitals":        {func(c tokentest.Object) { account(c, "Foo", "web") }, csr.ReasonTokenMalformed},
		"namespace too long":           {func(c tokentest.Object) { account(c, strings.Repeat("a", 64), "web") }, csr.ReasonTokenMalformed},
		"no pod":                       {tokentest.SetKube("pod", nil), ""},
		"pod without UID":              {tokentest.SetKube("pod", tokentest.Object{"name": "web-0"}), csr.ReasonTokenMalformed},
		"pod without name":             {tokentest.SetKube("pod", tokentest.Object{"uid": "uid-0"}), csr.ReasonTokenMalformed},
		"no node":                      {tokentest.SetKube("node", nil), ""},
		"node without name":            {tokentest.SetKube("node", tokentest.Object{"uid": "x"}), csr.ReasonTokenMalformed},
		"node without UID":             {tokentest.SetKube("node", tokentest.Object{"name": "node-1"}), ""},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := verify(t, c, tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims(tc.change)))
			tokentest.WantDenial(t, err, codes.Unauthenticated, tc.reason)
		})
	}
}

func account(c tokentest.Object, namespace, name string) {
	c["sub"] = "system:serviceaccount:" + namespace + ":" + name
	tokentest.SetKube("namespace", namespace)(c)
	tokentest.SetKube("serviceaccount", tokentest.Object{"name": name})(c)
}

func TestVerifyForm(t *testing.T) {
	c := fileVerifier(t, "rsa", "p256")
	payload, _ := json.Marshal(tokentest.Claims())
	good := tokentest.Sign(t, "p256", "p256", jose.ES256, payload)
	parts := strings.Split(good, ".")
	b64 := base64.RawURLEncoding.EncodeToString
	header := func(h string) string { return b64([]byte(h)) + "." + parts[1] + "." + parts[2] }
	pub, _ := x509.MarshalPKIXPublicKey(tokentest.Keys()["rsa"].Public())
	jws, _ := jose.ParseSignedCompact(good, algorithms)
	own := jose.JSONWebKey{Key: tokentest.Keys()["rsa2"], KeyID: "p256"}
	embed, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: tokentest.Keys()["rsa2"]}, &jose.SignerOptions{EmbedJWK: true})
	embedded, _ := embed.Sign(payload)
	embeddedToken, _ := embedded.CompactSerialize()
	critToken := b64([]byte(`{"alg":"ES256","kid":"p256","crit":["b64"],"b64":true}`)) + "." + parts[1] + "." + parts[2]
	for name, tc := range map[string]struct{ token, reason string }{
		"empty":                        {"", csr.ReasonTokenMalformed},
		"two parts":                    {parts[0] + "." + parts[1], csr.ReasonTokenMalformed},
		"four parts":                   {good + ".x", csr.ReasonTokenMalformed},
		"five parts, as of a JWE":      {"a.b.c.d.e", csr.ReasonTokenMalformed},
		"JSON serialization":           {jws.FullSerialize(), csr.ReasonTokenMalformed},
		"space before":                 {" " + good, csr.ReasonTokenMalformed},
		"line break behind":            {good + "\n", csr.ReasonTokenMalformed},
		"padding":                      {good + "=", csr.ReasonTokenMalformed},
		"too large":                    {good + strings.Repeat("A", maxToken), csr.ReasonTokenMalformed},
		"other bits behind the last":   {nonCanonical(good), csr.ReasonTokenMalformed},
		"header no JSON":               {header(`alg`), csr.ReasonTokenMalformed},
		"header without algorithm":     {header(`{"kid":"p256"}`), csr.ReasonTokenMalformed},
		"header with two algorithms":   {header(`{"alg":"ES256","alg":"ES256","kid":"p256"}`), csr.ReasonTokenMalformed},
		"critical extension":           {critToken, csr.ReasonTokenMalformed},
		"alg none":                     {header(`{"alg":"none","kid":"p256"}`), csr.ReasonTokenKey},
		"alg none without signature":   {b64([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".", csr.ReasonTokenKey},
		"alg nOnE":                     {header(`{"alg":"nOnE","kid":"p256"}`), csr.ReasonTokenKey},
		"HS256 with the public key":    {tokentest.SignWith(t, jose.JSONWebKey{Key: pub, KeyID: "rsa"}, jose.HS256, payload), csr.ReasonTokenKey},
		"unknown algorithm":            {header(`{"alg":"ML-DSA-65","kid":"p256"}`), csr.ReasonTokenKey},
		"algorithm of another key":     {header(`{"alg":"RS256","kid":"p256"}`), csr.ReasonTokenKey},
		"curve of another key":         {header(`{"alg":"ES384","kid":"p256"}`), csr.ReasonTokenKey},
		"unknown key":                  {tokentest.Sign(t, "p256", "p257", jose.ES256, payload), csr.ReasonTokenKey},
		"no key ID, one key fits":      {tokentest.Sign(t, "p256", "", jose.ES256, payload), ""},
		"another cluster's key":        {tokentest.SignWith(t, jose.JSONWebKey{Key: tokentest.Keys()["rsa2"], KeyID: "rsa"}, jose.RS256, payload), csr.ReasonTokenSignature},
		"a key that it brings along":   {tokentest.SignWith(t, own, jose.RS256, payload), csr.ReasonTokenKey},
		"a key in its header":          {embeddedToken, csr.ReasonTokenSignature},
		"tampered payload":             {parts[0] + "." + b64([]byte(strings.Replace(string(payload), ":web", ":root", 1))) + "." + parts[2], csr.ReasonTokenSignature},
		"no signature":                 {parts[0] + "." + parts[1] + ".", csr.ReasonTokenSignature},
		"payload no object":            {tokentest.Sign(t, "p256", "p256", jose.ES256, []byte(`[]`)), csr.ReasonTokenMalformed},
		"payload null":                 {tokentest.Sign(t, "p256", "p256", jose.ES256, []byte(`null`)), csr.ReasonTokenIssuer},
		"payload with two subjects":    {tokentest.Sign(t, "p256", "p256", jose.ES256, append([]byte(`{"sub":"system:serviceaccount:foo:root",`), payload[1:]...)), csr.ReasonTokenMalformed},
		"payload with something extra": {tokentest.Sign(t, "p256", "p256", jose.ES256, append(payload[:len(payload):len(payload)], " {}"...)), csr.ReasonTokenMalformed},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := verify(t, c, tc.token)
			tokentest.WantDenial(t, err, codes.Unauthenticated, tc.reason)
			if err != nil && len(tc.token) > 20 && strings.Contains(err.Error(), tc.token[len(tc.token)-20:]) {
				t.Errorf("the denial quotes the token: %v", err)
			}
		})
	}
}

// nonCanonical flips an unused trailing bit of the signature's base64.
func nonCanonical(token string) string {
	const digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	last := strings.IndexByte(digits, token[len(token)-1])
	return token[:len(token)-1] + string(digits[last^1])
}

func TestVerifyWithoutKeyIDNeedsOneKey(t *testing.T) {
	c := fileVerifier(t, "rsa", "rsa2", "p256")
	_, err := verify(t, c, tokentest.Sign(t, "rsa", "", jose.RS256, tokentest.Claims()))
	tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonTokenKey)
}

func TestD18CacheEntryExpiresWithTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fileVerifier(t, "p256")
		token := tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims(tokentest.Set("exp", time.Now().Unix()+90)))
		for _, step := range []struct {
			wait         time.Duration
			hits, misses uint64
			reason       string
		}{
			{0, 0, 1, ""},
			{59 * time.Second, 1, 1, ""},
			{1 * time.Second, 1, 2, ""}, // the entry is 60 s old
			{29 * time.Second, 2, 2, ""},
			{1 * time.Second, 2, 3, csr.ReasonTokenExpired},
		} {
			time.Sleep(step.wait)
			_, err := verify(t, c, token)
			tokentest.WantDenial(t, err, codes.Unauthenticated, step.reason)
			if got := c.Stats(); got.Hits != step.hits || got.Misses != step.misses {
				t.Errorf("%d hits and %d misses, want %d and %d", got.Hits, got.Misses, step.hits, step.misses)
			}
		}
	})
}

func TestD18CachedTokenIsStillCheckedForAudience(t *testing.T) {
	c := fileVerifier(t, "p256")
	token := tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims(tokentest.Set("aud", "vault")))
	for range 2 {
		_, err := verify(t, c, token)
		tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonTokenAudience)
	}
	if c.Stats().Hits != 1 {
		t.Error("the second call did not come from the cache")
	}
}

func TestD18BadTokensAreNotCached(t *testing.T) {
	c := fileVerifier(t, "p256")
	token := tokentest.SignWith(t, jose.JSONWebKey{Key: tokentest.Keys()["rsa2"], KeyID: "p256"}, jose.RS256, []byte("{}"))
	for range 3 {
		verify(t, c, token)
	}
	if n := len(c.cache.m); n != 0 {
		t.Errorf("%d verdicts in the cache", n)
	}
}

func TestD18CacheIsBounded(t *testing.T) {
	now := time.Now()
	c := newTokenCache(100)
	for i := range 1000 {
		c.put(&digest{byte(i), byte(i >> 8)}, &verifiedToken{cacheUntil: now.Add(time.Minute)})
	}
	if len(c.m) != 100 {
		t.Errorf("%d entries, want 100", len(c.m))
	}
}

func TestCacheIsSwept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fileVerifier(t, "p256")
		run(t, c)
		verify(t, c, tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims()))
		time.Sleep(3 * maxCacheAge)
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		if len(c.cache.m) != 0 {
			t.Errorf("%d verdicts are left", len(c.cache.m))
		}
	})
}

func BenchmarkVerify(b *testing.B) {
	c := fileVerifier(b, "rsa", "p256")
	rs := tokentest.Sign(b, "rsa", "rsa", jose.RS256, tokentest.Claims())
	es := tokentest.Sign(b, "p256", "p256", jose.ES256, tokentest.Claims())
	for _, bench := range []struct {
		name, token string
		cached      bool
	}{{"cached", rs, true}, {"RS256", rs, false}, {"ES256", es, false}} {
		b.Run(bench.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if !bench.cached {
					clear(c.cache.m)
				}
				if _, err := verify(b, c, bench.token); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestOnlyAServiceAccountsUserNameIsOne(t *testing.T) {
	for user, want := range map[string]bool{
		"system:serviceaccount:shop:web": true, "shop:web": false, "system:serviceaccount:shop": false,
		"system:node:web": false, "oidc:system:serviceaccount:shop:web": false,
	} {
		namespace, account, err := ParseUser(user)
		if want && (err != nil || namespace != "shop" || account != "web") {
			t.Errorf("%s is %s/%s: %v", user, namespace, account, err)
		}
		if !want && (err == nil || !strings.Contains(err.Error(), "is not a service account")) {
			t.Errorf("%s: got %v", user, err)
		}
	}
}

func TestAMalformedTokenIsNotSentForReview(t *testing.T) {
	v := newVerifier(t, Config{Review: func(context.Context, string) (Answer, error) {
		t.Error("the API server was asked")
		return Answer{}, nil
	}})
	_, err := verify(t, v, "no token")
	tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonTokenMalformed)
}
