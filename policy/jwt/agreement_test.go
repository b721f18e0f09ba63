package jwt_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/policy/policytest"
)

const (
	one   = "https://one.example"
	two   = "https://two.example"
	three = "three"
)

// claimsOf returns the claims of a valid token. more has name-value pairs that override them; nil deletes a claim.
func claimsOf(issuer string, more ...any) map[string]any {
	c := map[string]any{
		"iss": issuer, "sub": "alice", "aud": "app", "exp": time.Now().Add(time.Hour).Unix(), "iat": time.Now().Add(-time.Minute).Unix(),
		"azp": "portal", "scope": "read  write ", "groups": []any{"a", "b"}, "nested": map[string]any{"k": "v", "list": []any{"x"}, "n": 1.5}, "level": 7, "admin": true,
	}
	for i := 0; i < len(more); i += 2 {
		if more[i+1] == nil {
			delete(c, more[i].(string))
		} else {
			c[more[i].(string)] = more[i+1]
		}
	}
	return c
}

// tokens returns valid and invalid tokens for an issuer, keyed by description.
func tokens(t testing.TB, issuer string, keys []*signer) map[string]string {
	k := keys[0]
	now := time.Now().Unix()
	all := map[string]string{"garbage": "no-token", "three words": "a.b.c", "empty": ""}
	for _, s := range keys {
		all["good "+s.alg+" "+s.kid] = s.token(t, claimsOf(issuer))
	}
	for name, c := range map[string]map[string]any{
		"expired a little":    claimsOf(issuer, "exp", now-30),
		"expired":             claimsOf(issuer, "exp", now-120),
		"not yet, a little":   claimsOf(issuer, "nbf", now+30),
		"not yet":             claimsOf(issuer, "nbf", now+180),
		"issued later":        claimsOf(issuer, "iat", now+1800),
		"no end":              claimsOf(issuer, "exp", nil),
		"end zero":            claimsOf(issuer, "exp", 0),
		"end is text":         claimsOf(issuer, "exp", "tomorrow"),
		"end is negative":     claimsOf(issuer, "exp", -5),
		"end is far":          claimsOf(issuer, "exp", 1e18),
		"end is too far":      claimsOf(issuer, "exp", 1e30),
		"end is half":         claimsOf(issuer, "exp", float64(now)+3600.5),
		"iat is text":         claimsOf(issuer, "iat", "x"),
		"nbf is negative":     claimsOf(issuer, "nbf", -1),
		"sub is a number":     claimsOf(issuer, "sub", 5),
		"no sub":              claimsOf(issuer, "sub", nil),
		"jti is a number":     claimsOf(issuer, "jti", 5),
		"iss is a list":       claimsOf(issuer, "iss", []any{issuer}),
		"no iss":              claimsOf(issuer, "iss", nil),
		"iss unknown":         claimsOf("https://nobody.example"),
		"iss with slash":      claimsOf(issuer + "/"),
		"aud other":           claimsOf(issuer, "aud", "other"),
		"aud list":            claimsOf(issuer, "aud", []any{"other", "app"}),
		"aud empty list":      claimsOf(issuer, "aud", []any{}),
		"aud mixed list":      claimsOf(issuer, "aud", []any{"app", 5}),
		"aud number":          claimsOf(issuer, "aud", 5),
		"no aud":              claimsOf(issuer, "aud", nil),
		"aud https":           claimsOf(issuer, "aud", "https://app/"),
		"aud http":            claimsOf(issuer, "aud", "http://app"),
		"aud two slashes":     claimsOf(issuer, "aud", "app//"),
		"aud upper case":      claimsOf(issuer, "aud", "APP"),
		"scope list":          claimsOf(issuer, "scope", []any{"read", "write all"}),
		"scope empty":         claimsOf(issuer, "scope", ""),
		"permission":          claimsOf(issuer, "permission", "p q", "roles", "r s"),
		"claims of text":      claimsOf(issuer, "groups", "a", "level", "seven", "admin", "yes", "nested", "flat"),
		"claims of fractions": claimsOf(issuer, "level", 1.25, "admin", false, "groups", -3),
		"claims of nothing":   {"iss": issuer, "aud": "app"},
		"claims with dots":    claimsOf(issuer, "nested.k", "dotted"),
		"claims empty":        claimsOf(issuer, "level", "", "nested", map[string]any{"k": ""}),
		"claims large":        claimsOf(issuer, "level", 1e15, "big", 1e20),
		"not ASCII":           claimsOf(issuer, "sub", "älïce"),
	} {
		all[name] = k.token(t, c)
	}
	good := all["good "+k.alg+" "+k.kid]
	sections := strings.Split(good, ".")
	body := string(must(jsonBytes(claimsOf(issuer))))
	other := newSigner(t, "ES256", k.kid)
	head := fmt.Sprintf(`{"alg":%q,"kid":%q}`, k.alg, k.kid)
	for name, text := range map[string]string{
		"signed by another":   other.raw(t, "ES256", fmt.Sprintf(`{"alg":"ES256","kid":%q}`, k.kid), body),
		"signature broken":    good[:len(good)-8] + "AAAAAAAA",
		"signature short":     good[:len(good)-8],
		"signature longer":    good + "AAAA",
		"signature empty":     sections[0] + "." + sections[1] + ".",
		"signature no base64": sections[0] + "." + sections[1] + ".$$$$",
		"two sections":        sections[0] + "." + sections[1],
		"four sections":       good + ".AAAA",
		"empty section":       sections[0] + ".." + sections[1] + "." + sections[2],
		"dots around":         "." + good + ".",
		"padded":              sections[0] + "." + sections[1] + "." + sections[2] + strings.Repeat("=", (4-len(sections[2])%4)%4),
		"padded wrongly":      good + "===",
		"space in it":         sections[0] + "." + sections[1] + "." + sections[2][:10] + " " + sections[2][10:],
		"word after it":       good + " and more",
		"standard base64":     strings.NewReplacer("-", "+", "_", "/").Replace(good) + "+",
		"alg none":            b64([]byte(`{"alg":"none"}`)) + "." + sections[1] + ".",
		"alg unknown":         k.raw(t, k.alg, `{"alg":"XX256"}`, body),
		"alg lower case":      k.raw(t, k.alg, `{"alg":"`+strings.ToLower(k.alg)+`"}`, body),
		"alg a number":        k.raw(t, k.alg, `{"alg":5}`, body),
		"no alg":              k.raw(t, k.alg, `{"kid":"a"}`, body),
		"alg of another key":  k.raw(t, k.alg, fmt.Sprintf(`{"alg":"EdDSA","kid":%q}`, k.kid), body),
		"alg HS256":           k.raw(t, k.alg, `{"alg":"HS256"}`, body),
		"no kid":              k.raw(t, k.alg, fmt.Sprintf(`{"alg":%q}`, k.alg), body),
		"kid unknown":         k.raw(t, k.alg, fmt.Sprintf(`{"alg":%q,"kid":"zzz"}`, k.alg), body),
		"kid empty":           k.raw(t, k.alg, fmt.Sprintf(`{"alg":%q,"kid":""}`, k.alg), body),
		"kid null":            k.raw(t, k.alg, fmt.Sprintf(`{"alg":%q,"kid":null}`, k.alg), body),
		"kid a number":        k.raw(t, k.alg, fmt.Sprintf(`{"alg":%q,"kid":5}`, k.alg), body),
		"crit":                k.raw(t, k.alg, fmt.Sprintf(`{"alg":%q,"kid":%q,"crit":["x"]}`, k.alg, k.kid), body),
		"header a list":       k.raw(t, k.alg, `[]`, body),
		"header no JSON":      k.raw(t, k.alg, `{"alg"`, body),
		"header and more":     k.raw(t, k.alg, head+"x", body),
		"payload a list":      k.raw(t, k.alg, head, `["x"]`),
		"payload a string":    k.raw(t, k.alg, head, `"x"`),
		"payload null":        k.raw(t, k.alg, head, `null`),
		"payload empty":       k.raw(t, k.alg, head, ``),
		"payload no JSON":     k.raw(t, k.alg, head, `{"iss":`),
		"payload and more":    k.raw(t, k.alg, head, body+` x`),
		"payload with space":  k.raw(t, k.alg, head, " \n"+body+"\t "),
		"payload not UTF-8":   k.raw(t, k.alg, head, strings.Replace(body, "alice", "ali\xffce", 1)),
		"payload aud null":    k.raw(t, k.alg, head, strings.Replace(body, `"aud":"app"`, `"aud":null`, 1)),
		"payload exp null":    k.raw(t, k.alg, head, `{"iss":"`+issuer+`","aud":"app","exp":null}`),
		"payload iss null":    k.raw(t, k.alg, head, `{"iss":null,"aud":"app"}`),
		"payload escapes":     k.raw(t, k.alg, head, `{"iss":"`+issuer+`","aud":"\u0061pp","sub":"\"q\\\""}`),
		"payload sub null":    k.raw(t, k.alg, head, `{"iss":"`+issuer+`","aud":"app","sub":null}`),
		"payload with null":   k.raw(t, k.alg, head, `{"iss":"`+issuer+`","aud":"app","x":null,"y":[null]}`),
	} {
		all[name] = text
	}
	return all
}

// tokenCases has the rules and tokens with which Envoy and the verifier are compared.
type tokenCases struct {
	rules  map[string][]policy.JWTRule
	tokens map[string]map[string]string // by issuer and name
}

func newTokenCases(t testing.TB) *tokenCases {
	rs := key(t, "RS256", "r")
	rs384 := key(t, "RS384", "r384")
	ps := key(t, "PS256", "p")
	es := key(t, "ES256", "e")
	es384 := key(t, "ES384", "e384")
	es512 := key(t, "ES512", "e512")
	ed := key(t, "EdDSA", "d")
	hs := key(t, "HS256", "h")
	ones := []*signer{rs, ps, es}
	twos := []*signer{es384, es512, rs384, ed}
	threes := []*signer{key(t, "ES256", "three"), hs}
	k1 := keySet(t, rs.with("alg", "RS256"), ps, es.with("use", "sig"))
	k2 := keySet(t, twos...)
	k3 := keySet(t, threes...)
	w := &tokenCases{tokens: map[string]map[string]string{one: tokens(t, one, ones), two: tokens(t, two, twos), three: tokens(t, three, threes)}}
	w.tokens[""] = maps.Clone(w.tokens[one]) // for the rules without an issuer
	delete(w.tokens[""], "payload null")     // Envoy takes it for a token without claims; the verifier is stricter
	plain := func(issuer, keys string) policy.JWTRule { return policy.JWTRule{Issuer: issuer, JWKS: keys} }
	required := func(r policy.JWTRule) policy.JWTRule {
		r.Required = true
		return r
	}
	apart := policy.JWTRule{Issuer: two, JWKS: k2, FromHeaders: []policy.JWTHeader{{Name: "x-token"}}}
	forwarded := policy.JWTRule{Issuer: one, JWKS: k1, ForwardOriginalToken: true}
	w.rules = map[string][]policy.JWTRule{
		"required":               {required(plain(one, k1))},
		"required first":         {required(plain(one, k1)), plain(two, k2)},
		"required last":          {plain(one, k1), required(plain(two, k2))},
		"required and apart":     {required(plain(one, k1)), apart},
		"apart and required":     {plain(one, k1), required(apart)},
		"required both":          {required(plain(one, k1)), required(apart)},
		"required twice":         {required(plain(one, k1)), required(plain(one, k1))},
		"required and forwarded": {required(forwarded), required(plain(one, k1))},
		"one":                    {plain(one, k1)},
		"two":                    {{Issuer: two, JWKS: k2, Audiences: []string{"app"}}},
		"three":                  {{Issuer: three, JWKS: k3, Audiences: []string{"https://app"}, ForwardOriginalToken: true, SpaceDelimitedClaims: []string{"roles"}}},
		"one and two":            {plain(two, k2), {Issuer: one, JWKS: k1, Audiences: []string{"x", "app"}}},
		"all":                    {plain(three, k3), plain(two, k2), plain(one, k1)},
		"same issuer":            {plain(one, k2), plain(one, k1)},
		"headers":                {{Issuer: one, JWKS: k1, FromHeaders: []policy.JWTHeader{{Name: "X-Token"}, {Name: "x-other", Prefix: "Tok "}, {Name: "authorization", Prefix: "Bearer "}}}},
		"params":                 {{Issuer: one, JWKS: k1, FromParams: []string{"tok", "access_token"}}},
		"cookies":                {{Issuer: one, JWKS: k1, FromCookies: []string{"tok", "other"}, ForwardOriginalToken: true}},
		"mixed":                  {{Issuer: one, JWKS: k1, FromHeaders: []policy.JWTHeader{{Name: "x-token"}}}, {Issuer: two, JWKS: k2, FromParams: []string{"tok"}, FromCookies: []string{"tok"}}},
		"outputs":                {{Issuer: one, JWKS: k1, OutputPayloadToHeader: "X-Out-Payload", OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-out-sub", Claim: "sub"}, {Header: "x-out-nested", Claim: "nested.k"}, {Header: "x-out-level", Claim: "level"}, {Header: "x-out-admin", Claim: "admin"}}}},
		"outputs lists":          {{Issuer: one, JWKS: k1, ForwardOriginalToken: true, OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-out-groups", Claim: "groups"}, {Header: "x-out-none", Claim: "nothing"}}}},
		"outputs two": {
			{Issuer: one, JWKS: k1, OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-out-one", Claim: "sub"}}},
			{Issuer: two, JWKS: k2, OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-out-two", Claim: "sub"}}, FromHeaders: []policy.JWTHeader{{Name: "x-token"}}},
		},
		"no issuer":         {plain("", k1)},
		"no issuer and two": {plain("", k1), plain(two, k2)},
		"no keys":           {plain(one, jwt.NoKeys)},
		"wrong keys":        {plain(one, k2)},
		"keys no alg":       {plain(one, keySet(t, es.with("kid", nil), rs.with("kid", nil), hs))},
		"keys one bad":      {plain(one, keySet(t, rs.with("e", "AQ"), es.with("crv", "P-999"), ps.with("kty", "XYZ"), rs))},
		"keys alg only":     {plain(one, keySet(t, es.with("crv", nil).with("alg", "ES256"), rs.with("alg", "PS256")))},
		"certificates":      {plain(one, certificates(rs))},
		"key no crv":        {plain(one, keySet(t, es.with("crv", nil)))},
	}
	return w
}

// request returns a random request with tokens in various locations, and a description of it.
func (w *tokenCases) request(rng *rand.Rand, rules []policy.JWTRule) (*policy.Request, string) {
	r := &policy.Request{Method: "GET", Host: "app", Path: "/x", Headers: map[string][]string{}}
	var what []string
	var params, cookies []string
	token := func() string {
		issuer := []string{one, two, three}[rng.IntN(3)]
		if rng.IntN(4) > 0 {
			issuer = rules[rng.IntN(len(rules))].Issuer
		}
		names := slices.Sorted(mapsKeys(w.tokens[issuer]))
		if rng.IntN(3) == 0 {
			names = slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, "good") })
		}
		if rules[0].Issuer == "" {
			names = slices.DeleteFunc(names, func(n string) bool { return n == "payload null" })
		}
		name := names[rng.IntN(len(names))]
		what = append(what, issuer+" "+name)
		return w.tokens[issuer][name]
	}
	n := 1
	if rng.IntN(4) == 0 {
		n = rng.IntN(4)
	}
	for range n {
		place := rng.IntN(9)
		text := token()
		what = append(what, fmt.Sprint("at ", place))
		switch place {
		case 0, 1, 2:
			scheme := []string{"Bearer ", "Bearer ", "Bearer ", "bearer ", "Bearer", "Digest, Bearer ", "Bearer  $"}[rng.IntN(7)]
			r.Headers["authorization"] = append(r.Headers["authorization"], scheme+text)
		case 3:
			params = append(params, "access_token="+url.QueryEscape(text))
		case 4:
			params = append(params, "tok="+url.QueryEscape(text))
		case 5:
			r.Headers["x-token"] = append(r.Headers["x-token"], text)
		case 6:
			r.Headers["x-other"] = append(r.Headers["x-other"], "Tok "+text)
		case 7:
			cookies = append(cookies, "tok="+text)
		case 8:
			cookies = append(cookies, `other="`+text+`"`)
		}
	}
	if rng.IntN(5) == 0 {
		params = append(params, "q=1+2", "access%5Ftoken", "tok")
		rng.Shuffle(len(params), func(i, j int) { params[i], params[j] = params[j], params[i] })
	}
	if params != nil {
		r.Path += "?" + strings.Join(params, "&")
	}
	if cookies != nil {
		r.Headers["cookie"] = []string{"a=b; " + strings.Join(cookies, "; ")}
	}
	if rng.IntN(3) == 0 {
		for _, h := range []string{"x-out-sub", "x-out-one", "x-out-two", "x-out-payload"} {
			r.Headers[h] = []string{"forged"}
		}
	}
	if rng.IntN(20) == 0 {
		r.Method = "OPTIONS"
		r.Headers["origin"] = []string{"https://page"}
		if rng.IntN(2) == 0 {
			r.Headers["access-control-request-method"] = []string{"PUT"}
		}
	}
	return r, strings.Join(what, ", ")
}

// requests is the number of random requests sent after the fixed cases.
const requests = 5000

// TestAgreesWithEnvoy checks that Envoy's jwt_authn filter and the verifier accept and reject the same requests, with
// the same status, claims and forwarded headers.
func TestAgreesWithEnvoy(t *testing.T) {
	w := newTokenCases(t)
	p := startProxies(t, w.rules)
	verifiers := map[string]*jwt.Verifier{}
	for name, rules := range w.rules {
		verifiers[name] = jwt.New([]*policy.RequestAuthentication{{Rules: rules}})
	}
	all := 0
	taken := 0
	count := func(ok bool) {
		all++
		if ok {
			taken++
		}
	}
	for name, rules := range w.rules { // each token where the rule looks for it
		if len(rules) > 1 {
			continue
		}
		for what, token := range w.tokens[rules[0].Issuer] {
			r := &policy.Request{Method: "GET", Host: "app", Path: "/x", Headers: map[string][]string{"authorization": {"Bearer " + token}, "x-token": {token}, "cookie": {"tok=" + token}}}
			if name == "params" {
				r.Path += "?tok=" + url.QueryEscape(token)
			}
			count(compare(t, p, name, verifiers[name], r, name+": "+what))
		}
	}
	for name := range w.rules { // few random requests have two valid tokens
		if !strings.Contains(name, "required") {
			continue
		}
		for _, first := range []string{"", w.tokens[one]["good ES256 e"], w.tokens[one]["expired"], w.tokens[two]["good EdDSA d"]} {
			for _, second := range []string{"", w.tokens[two]["good EdDSA d"], w.tokens[two]["expired"]} {
				r := &policy.Request{Method: "GET", Host: "app", Path: "/x", Headers: map[string][]string{}}
				if first != "" {
					r.Headers["authorization"] = []string{"Bearer " + first}
				}
				if second != "" {
					r.Headers["x-token"] = []string{second}
				}
				count(compare(t, p, name, verifiers[name], r, name))
			}
		}
	}
	seed := policytest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	names := slices.Sorted(mapsKeys(w.rules))
	for range requests {
		name := names[rng.IntN(len(names))]
		r, what := w.request(rng, w.rules[name])
		count(compare(t, p, name, verifiers[name], r, fmt.Sprintf("seed %d: %s: %s", seed, name, what)))
		if t.Failed() {
			break // the first failure is enough
		}
	}
	t.Logf("agreed: %d requests on jwt_authn, %d%% taken", all, 100*taken/all)
	if share := 100 * taken / all; share < 25 || share > 75 {
		t.Errorf("%d%% were taken; too one-sided to prove much", share)
	}
}
