package policy_test

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func TestARequiredTokenAppliesToHTTPRequests(t *testing.T) {
	s := set()
	ref := policy.Ref{Kind: "RequestAuthentication", Namespace: "shop", Name: "jwt"}
	s.Requests = []*policy.RequestAuthentication{{Ref: ref, Rules: []policy.JWTRule{{Issuer: "a"}, {Issuer: "b", Required: true}}}}
	e := effective(t, s)
	cors := map[string][]string{"origin": {"https://page"}, "access-control-request-method": {"PUT"}}
	claims := map[string]any{"iss": "b"}
	missing := &policy.RequiredRules(s.Requests)[0]
	for name, c := range map[string]struct {
		capability policy.Capability
		request    policy.Request
		denied     bool
	}{
		"no token":              {policy.HTTP, policy.Request{Method: "GET"}, true},
		"a token":               {policy.HTTP, policy.Request{Method: "GET", Claims: claims}, false},
		"only another token":    {policy.HTTP, policy.Request{Method: "GET", Claims: claims, MissingToken: missing}, true},
		"CORS preflight":        {policy.HTTP, policy.Request{Method: "OPTIONS", Headers: cors}, false},
		"OPTIONS":               {policy.HTTP, policy.Request{Method: "OPTIONS"}, true},
		"GET with CORS headers": {policy.HTTP, policy.Request{Method: "GET", Headers: cors}, true},
		"TCP, as in Istio":      {policy.TCP, policy.Request{}, false},
		"ztunnel, as in Istio":  {policy.Ztunnel, policy.Request{}, false},
	} {
		q := request(t)
		q.Capability = c.capability
		q.Request = &c.request
		q.Request.Path = "/"
		x := e.Explain(q)
		if d := x.Decision; (d.Outcome == policy.Denied) != c.denied || d.LacksToken() != c.denied {
			t.Errorf("%s: %+v", name, d)
		}
		if c.denied && !strings.Contains(x.Why, "rule 1 of RequestAuthentication shop/jwt requires a token from b") {
			t.Errorf("%s: %s", name, x.Why)
		}
	}
}
