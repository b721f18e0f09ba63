package jwt_test

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/policy/witness"
)

// The commands' --claim and a PolicyTest's claims must give the result of a real token with those claims.
func TestSimulatedTokensAgreeWithRealOnes(t *testing.T) {
	signer := key(t, "ES256", "e")
	keys := keySet(t, signer)
	for bits := range 1 << 5 {
		has := func(bit int) bool { return bits&(1<<bit) != 0 }
		rules := []policy.JWTRule{
			{Issuer: one, JWKS: keys, Required: has(0), ForwardOriginalToken: has(1)},
			{Issuer: two, JWKS: keys, Required: has(2)},
		}
		if has(3) {
			rules[1].FromHeaders = []policy.JWTHeader{{Name: "x-token"}}
		}
		set := &policy.Set{Requests: []*policy.RequestAuthentication{{Rules: rules}}, Peer: policy.PeerModes{Mode: policy.Permissive}}
		e := must(policy.NewEffective(set))
		rule := rules[bits>>4]
		claims := claimsOf(rule.Issuer)
		signed := &policy.Request{Path: "/", Headers: map[string][]string{"authorization": {"Bearer " + signer.token(t, claims)}}}
		if rule.FromHeaders != nil {
			signed.Headers = map[string][]string{"x-token": {signer.token(t, claims)}}
		}
		jwt.New(set.Requests).Verify(signed, time.Now())
		simulated := &policy.Request{Path: "/"}
		witness.Authenticate(simulated, set.Requests, claims, nil)
		want := e.Decide(policy.Query{Request: signed})
		if got := e.Decide(policy.Query{Request: simulated}); got.Why != want.Why || got.Rule != want.Rule {
			t.Errorf("case %05b: simulated %+v, signed %+v", bits, got, want)
		}
	}
}
