package jwtsvid

import (
	"crypto"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	goodHeader = `{"alg":"RS256","kid":"rsa","typ":"JWT"}`
	goodClaims = `{"sub":"spiffe://own.test/web","aud":["api"],"exp":2000}`
)

var (
	validationTime = time.Unix(1000, 0)
	rsaKey         = sync.OnceValue(func() *rsa.PrivateKey { return must(rsa.GenerateKey(rand.Reader, 2048)) })
)

func encode(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }

// rawToken signs any header and claims with RS256, without a JOSE library.
func rawToken(header, claims string) string {
	input := encode(header) + "." + encode(claims)
	sum := sha256.Sum256([]byte(input))
	return input + "." + encode(string(must(rsa.SignPKCS1v15(nil, rsaKey(), crypto.SHA256, sum[:]))))
}

func joseToken(alg jose.SignatureAlgorithm, key any) *jose.JSONWebSignature {
	return must(must(jose.NewSigner(jose.SigningKey{Algorithm: alg, Key: key}, nil)).Sign([]byte(goodClaims)))
}

func testKeys(t testing.TB, more ...any) *keySets {
	b := OpenBundles("", pinned, discard)
	publish(t, b,
		bundleOf("own.test", append(more, publicJWK("rsa", rsaKey()), newJWK("ec"))...),
		bundleOf("partner.test", publicJWK("theirs", rsaKey())), bundleOf("other.test", newJWK("rsa")),
		bundleOf("empty.test"))
	return b.current.Load()
}

// expect validates tokens for the audience "api". Each maps to the reason of its rejection, or "" if it is valid.
func expect(t *testing.T, keys *keySets, tokens map[string]string) {
	t.Helper()
	for token, want := range tokens {
		id, claims, why := keys.validate(token, "api", validationTime)
		if why == nil {
			if why = new(invalid); id.String() != claims["sub"] {
				t.Errorf("subject %s, claims %v", id, claims)
			}
		}
		var decoded []string
		for part := range strings.SplitSeq(token, ".") {
			plain, _ := base64.RawURLEncoding.DecodeString(part)
			decoded = append(decoded, string(plain))
			if len(part) > 8 && strings.Contains(why.detail, part[:8]) {
				t.Errorf("the error quotes the token: %s", why.detail)
			}
		}
		if why.reason != want {
			t.Errorf("%.100q: got %+v, want %q", decoded[:min(2, len(decoded))], why, want)
		}
	}
}

func withHeader(header string) string { return rawToken(header, goodClaims) }

func withClaims(old, replacement string) string {
	return rawToken(goodHeader, strings.Replace(goodClaims, old, replacement, 1))
}

func TestValidateAlgorithms(t *testing.T) {
	p256 := ecKey(elliptic.P256())
	p384 := ecKey(elliptic.P384())
	p521 := ecKey(elliptic.P521())
	keys := testKeys(t, publicJWK("a", p256), publicJWK("b", p384), publicJWK("c", p521), publicJWK("d", bundleKey))
	token := func(alg jose.SignatureAlgorithm, key any) string { return must(joseToken(alg, key).CompactSerialize()) }
	cases := map[string]string{
		token(jose.ES256, p256): "", token(jose.ES384, p384): "", token(jose.ES512, p521): "",
		token(jose.EdDSA, bundleKey):                                          "algorithm",
		token(jose.HS256, must(x509.MarshalPKIXPublicKey(rsaKey().Public()))): "algorithm",
		encode(`{"alg":"none"}`) + "." + encode(goodClaims) + ".":             "algorithm",
		withHeader(`{"kid":"rsa"}`):                                           "algorithm",
		withHeader(`{"alg":"rs256"}`):                                         "algorithm",
		withHeader(`{"ALG":"RS256"}`):                                         "algorithm",
		withHeader(`{"alg":"PS256","kid":"rsa"}`):                             "signature",
		withHeader(`{"alg":"ES256","kid":"rsa"}`):                             "signature",
	}
	for _, alg := range []jose.SignatureAlgorithm{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"} {
		cases[token(alg, rsaKey())] = ""
	}
	expect(t, keys, cases)
}

func TestValidateHeader(t *testing.T) {
	expect(t, testKeys(t), map[string]string{
		withHeader(goodHeader):                                  "",
		withHeader(`{"alg":"RS256"}`):                           "",
		withHeader(`{"alg":"RS256","typ":"JOSE"}`):              "",
		withHeader(`{"alg":"RS256","typ":"wit+jwt"}`):           "header",
		withHeader(`{"alg":"RS256","typ":null}`):                "header",
		withHeader(`{"alg":"RS256","kid":1}`):                   "header",
		withHeader(`{"alg":"RS256","cty":"JWT"}`):               "header",
		withHeader(`{"alg":"RS256","private":"x"}`):             "header",
		withHeader(`{"alg":"RS256","crit":["b64"],"b64":true}`): "header",
		withHeader(`{"alg":"RS256","jwk":` + string(must(json.Marshal(publicJWK("x", rsaKey())))) + `}`): "header",
		withHeader(`{"alg":"none","alg":"RS256"}`):                                                       "malformed",
		withHeader(`{"alg":"RS256","kid":"retired"}`):                                                    "key",
		withHeader(`{"alg":"RS256","kid":"ec"}`):                                                         "signature",
	})
}

func TestValidateSerialization(t *testing.T) {
	good := withHeader(goodHeader)
	parts := strings.Split(good, ".")
	unusedBits := good[:len(good)-1] + string(good[len(good)-1]+1)
	encrypter := must(jose.NewEncrypter(jose.A128GCM, jose.Recipient{Algorithm: jose.RSA_OAEP, Key: rsaKey().Public()}, nil))
	expect(t, testKeys(t), map[string]string{
		joseToken(jose.RS256, rsaKey()).FullSerialize():                      "malformed",
		must(must(encrypter.Encrypt([]byte(goodClaims))).CompactSerialize()): "malformed",
		"": "malformed", "..": "malformed", good + "\n": "malformed", good + "==": "malformed", good + ".": "malformed",
		unusedBits:                      "malformed",
		parts[0] + ".." + parts[2]:      "malformed",
		parts[0] + "." + parts[1] + ".": "signature",
		parts[0] + "." + encode(goodClaims+" ") + "." + parts[2]:         "signature",
		rawToken(goodHeader, "null"):                                     "malformed",
		rawToken(goodHeader, goodClaims+"{}"):                            "malformed",
		rawToken(goodHeader, strings.Repeat("[", 1<<17)):                 "malformed",
		withClaims(`"api"`, `"api","`+strings.Repeat("x", MaxToken)+`"`): "malformed",
	})
}

func TestValidateClaims(t *testing.T) {
	expect(t, testKeys(t), map[string]string{
		withClaims(`["api"]`, `"api"`):              "",
		withClaims(`["api"]`, `["db","api"]`):       "",
		withClaims(`["api"]`, `["API"]`):            "audience",
		withClaims(`["api"]`, `[]`):                 "audience",
		withClaims(`["api"]`, `["api",{}]`):         "audience",
		withClaims(`"aud"`, `"AUD"`):                "audience",
		withClaims(`"exp"`, `"iat"`):                "expiry",
		withClaims(`2000`, `"2000"`):                "expiry",
		withClaims(`2000`, `null`):                  "expiry",
		withClaims(`2000`, `1000.5`):                "",
		withClaims(`2000`, `1000`):                  "expired",
		withClaims(`2000`, `-1e300`):                "expired",
		withClaims(`2000`, `1,"exp":2000`):          "malformed",
		withClaims(`2000`, `2000,"nbf":1060`):       "",
		withClaims(`2000`, `2000,"nbf":1061`):       "not_yet_valid",
		withClaims(`2000`, `2000,"nbf":"0"`):        "not_yet_valid",
		withClaims(`2000`, `2000,"x":{"y":[null]}`): "",
		withClaims(`"sub"`, `"iss"`):                "subject",
		withClaims(`spiffe://own.test/web`, `web`):  "subject",
		withClaims(`/web`, ``):                      "subject",
		withClaims(`/web`, `/a/../web`):             "subject",
	})
}

func TestValidateUsesOnlyTheSubjectsBundle(t *testing.T) {
	in := func(domain, header string) string {
		return rawToken(header, strings.Replace(goodClaims, "own.test", domain, 1))
	}
	expect(t, testKeys(t), map[string]string{
		in("partner.test", `{"alg":"RS256","kid":"theirs"}`): "",
		in("own.test", `{"alg":"RS256","kid":"theirs"}`):     "key",
		in("partner.test", goodHeader):                       "key",
		in("other.test", goodHeader):                         "signature", // the same key ID, for another key
		in("other.test", `{"alg":"RS256"}`):                  "signature",
		in("empty.test", goodHeader):                         "trust_domain",
		in("unknown.test", goodHeader):                       "trust_domain",
	})
}

// FuzzValidate: a header and claims that no known key has signed are rejected, without a panic.
func FuzzValidate(f *testing.F) {
	keys := testKeys(f)
	signature := strings.Split(rawToken("{}", "{}"), ".")[2]
	f.Add(goodHeader, goodClaims)
	f.Add(`{"alg":"ES256"}`, `{"sub":"spiffe://own.test/a","aud":[[]],"exp":1e999}`)
	f.Fuzz(func(t *testing.T, header, claims string) {
		for _, token := range []string{header, encode(header) + "." + encode(claims) + "." + signature} {
			if _, _, why := keys.validate(token, "api", validationTime); why == nil {
				t.Errorf("accepted %q", token)
			}
		}
	})
}
