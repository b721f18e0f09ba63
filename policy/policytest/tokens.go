package policytest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/policy"
)

const (
	issuerOne = "https://one.example"
	issuerTwo = "two"
)

// Tokens holds the JWTs that generated requests carry, and the RequestAuthentications that verify them.
type Tokens struct {
	requests []*policy.RequestAuthentication
	required []*policy.RequestAuthentication // the same, but the token of issuerOne is required
	good     []token
	bad      []token
}

// token is a JWT with the expected result of its verification.
type token struct {
	text   string
	claims map[string]any // of a good token, as policies see them
	bad    string         // why it is rejected; empty if it is good
}

// pick draws a token: good, bad or none.
func (t *Tokens) pick(g *Generator) *token {
	switch n := g.rand.IntN(20); {
	case n < 12:
		return &t.good[g.rand.IntN(len(t.good))]
	case n < 14:
		return &t.bad[g.rand.IntN(len(t.bad))]
	}
	return nil
}

// NewTokens makes keys and tokens, which are valid for a day from now. The good tokens have claims of many JSON types,
// because enforcers must agree on all of them.
func NewTokens(now time.Time) (*Tokens, error) {
	t := &Tokens{}
	rule := func(issuer string, audiences ...string) (*ecdsa.PrivateKey, error) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, err
		}
		jwks, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Algorithm: "ES256", Use: "sig"}}})
		if err != nil {
			return nil, err
		}
		t.requests = append(t.requests, &policy.RequestAuthentication{
			Ref:    policy.Ref{Kind: "RequestAuthentication", Namespace: Namespace, Name: fmt.Sprintf("r%d", len(t.requests))},
			Target: policy.Target{Namespace: Namespace}, Rules: []policy.JWTRule{{Issuer: issuer, JWKS: string(jwks), Audiences: audiences}},
		})
		return key, nil
	}
	one, err := rule(issuerOne)
	if err != nil {
		return nil, err
	}
	two, err := rule(issuerTwo, "shop", "shop-eu", "api")
	if err != nil {
		return nil, err
	}
	first := *t.requests[0]
	first.Rules = []policy.JWTRule{first.Rules[0]}
	first.Rules[0].Required = true
	t.required = []*policy.RequestAuthentication{&first, t.requests[1]}
	type claims = map[string]any
	day := now.Add(24 * time.Hour).Unix()
	for _, c := range []claims{
		{"sub": "alice", "aud": "shop", "azp": "portal", "groups": []any{"dev", "ops"}, "scope": "read write", "realm": claims{"role": "admin"}},
		{"sub": "bob", "aud": []any{"shop-eu", "api"}, "azp": "portal-eu", "groups": "dev", "scope": "read"},
		{"sub": "alice", "aud": []any{}, "azp": 7, "groups": []any{"dev-ops", 7, true}, "realm": claims{"role": []any{"user", "admin-user"}}},
		{"sub": "", "azp": "robot", "groups": []any{[]any{"dev"}}, "realm": "admin", "scope": ""},
		{"aud": "other", "groups": nil, "realm": claims{"role": nil}},
	} {
		c["iss"] = issuerOne
		c["exp"] = day
		if err := t.add(one, c, ""); err != nil {
			return nil, err
		}
	}
	for _, c := range []claims{
		{"sub": "alice", "aud": "api", "azp": "robot", "groups": claims{"dev": "ops"}, "scope": []any{"write"}},
		{"sub": "a/b", "aud": []any{"shop", "x"}, "groups": []any{"ops"}, "realm": claims{"role": "user"}, "scope": " read  write "},
	} {
		c["iss"] = issuerTwo
		c["exp"] = day
		if err := t.add(two, c, ""); err != nil {
			return nil, err
		}
	}
	return t, t.addBad(one, two, now)
}

// addBad adds the tokens that must be rejected. one and two are the keys of the two issuers.
func (t *Tokens) addBad(one, two *ecdsa.PrivateKey, now time.Time) error {
	day := now.Add(24 * time.Hour).Unix()
	for _, c := range []struct {
		why    string
		claims map[string]any
	}{
		{"expired", map[string]any{"iss": issuerOne, "sub": "alice", "exp": now.Add(-time.Hour).Unix()}},
		{"not yet", map[string]any{"iss": issuerOne, "sub": "alice", "exp": day, "nbf": now.Add(12 * time.Hour).Unix()}},
		{"unknown issuer", map[string]any{"iss": "three", "sub": "alice", "exp": day}},
	} {
		if err := t.add(one, c.claims, c.why); err != nil {
			return err
		}
	}
	if err := t.add(two, map[string]any{"iss": issuerOne, "sub": "alice", "exp": day}, "the key of another issuer"); err != nil {
		return err
	}
	if err := t.add(two, map[string]any{"iss": issuerTwo, "sub": "alice", "aud": "other", "exp": day}, "for another audience"); err != nil {
		return err
	}
	t.bad = append(t.bad, token{text: "no.to.ken", bad: "no token"})
	return nil
}

// add signs a token. bad says why it must be rejected, and is empty for a good one.
func (t *Tokens) add(key *ecdsa.PrivateKey, claims map[string]any, bad string) error {
	payload, err := json.Marshal(claims)
	if err != nil {
		return err
	}
	s, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k"}}, (&jose.SignerOptions{}).WithType("JWT"))
	if err != nil {
		return err
	}
	signed, err := s.Sign(payload)
	if err != nil {
		return err
	}
	out := token{bad: bad}
	out.text, err = signed.CompactSerialize()
	if err != nil {
		return err
	}
	if bad != "" {
		t.bad = append(t.bad, out)
		return nil
	}
	if err := json.Unmarshal(payload, &out.claims); err != nil {
		return err
	}
	for _, name := range []string{"scope", "permission"} { // the proxy splits these at spaces
		if text, ok := out.claims[name].(string); ok && text != "" {
			list := []any{}
			for _, word := range strings.Fields(text) {
				list = append(list, word)
			}
			out.claims[name] = list
		}
	}
	t.good = append(t.good, out)
	return nil
}
