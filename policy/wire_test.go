package policy_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
)

// whole returns a set with every field populated.
func whole(t testing.TB) *policy.Set {
	t.Helper()
	var rules []policy.Rule
	for _, c := range fieldCases {
		m := policy.Match{Field: c.field, Key: c.key, Values: c.fit, Not: c.miss, At: "spec.rules[0].when[0].values"}
		rules = append(rules, policy.Rule{From: []policy.Clause{{m}, {m, m}}, To: []policy.Clause{{m}}, When: policy.Clause{m}})
	}
	a := authz(policy.Allow, "a", rules...)
	a.Created = time.Date(2026, 11, 30, 23, 0, 0, 0, time.UTC)
	a.Target = policy.Target{Namespace: "shop", Labels: map[string]string{"app": "api"}, Refs: []policy.TargetRef{{Group: "gateway.networking.k8s.io", Kind: "Gateway", Name: "g"}}}
	s := set(a, dry(custom("c", "ext", everything)), broken("x"))
	s.Workload.Labels = map[string]string{"app": "api"}
	s.Workload.Gateway = &policy.Gateway{Name: "g", Class: "c", Waypoint: true, Services: []policy.TargetRef{{Kind: "Service", Name: "api"}}}
	s.Mesh.Providers = map[string]policy.Provider{"ext": {Type: "http", Service: "x", Port: 80, Timeout: time.Second, IncludeAdditionalHeaders: map[string]string{"a": "b"}}}
	s.Mesh.Federated = []string{"other.example.com"}
	ref := policy.Ref{Kind: "PeerAuthentication", Namespace: "shop", Name: "mtls"}
	s.Peer = policy.PeerModes{Mode: policy.Strict, From: &ref, Ports: map[uint16]policy.Mode{8080: policy.Disable}, PortsFrom: &ref}
	s.Requests = []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "shop", Name: "jwt"},
		Rules: []policy.JWTRule{{Issuer: "https://idp.example.com", Audiences: []string{"x"}, JWKS: `{"keys":[]}`, FromHeaders: []policy.JWTHeader{{Name: "x", Prefix: "y "}}, Timeout: time.Second}}}}
	return s
}

func TestEncodeSet(t *testing.T) {
	s := whole(t)
	data, err := s.Encode()
	if err != nil {
		t.Fatal(err)
	}
	back, err := policy.DecodeSet(data)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(s, back) {
		t.Errorf("went out as\n%+v\ncame back as\n%+v", s, back)
	}
	q := request(t)
	x := effective(t, s).Decide(q)
	y := effective(t, back).Decide(q)
	if x.Outcome != y.Outcome || x.Rule != y.Rule || x.Why != y.Why {
		t.Errorf("decides %+v, and after the wire %+v", x, y)
	}
	s.Authorizations[0].Broken = strings.Repeat("x", policy.MaxSetBytes)
	if _, err := s.Encode(); err == nil || !strings.Contains(err.Error(), "shop/api-1") {
		t.Errorf("a set beyond the bound: %v", err)
	}
}

// TestDecodeSetIsStrict checks that decoding rejects a set with any single change that no server would send.
func TestDecodeSetIsStrict(t *testing.T) {
	good, err := whole(t).Encode()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ old, new, want string }{
		{`{"generation":1`, `{"generation":1,"requires":"x"`, "requires"},
		{`"action":"ALLOW"`, `"action":"PERMIT"`, "action is \"PERMIT\""},
		{`"field":"principal"`, `"field":"color"`, "does not support"},
		{`"type":"exact"`, `"type":"regex"`, "type \"regex\""},
		{`"field":"port","values"`, `"field":"host","values"`, "type \"port\""},
		{`"mode":"STRICT"`, `"mode":""`, "peer.mode"},
		{`"8080":"DISABLE"`, `"8080":"OFF"`, "peer.ports[8080]"},
		{`"paths":"BASE"`, `"paths":"LOWER"`, "mesh.paths"},
		{`"trustDomains":["cluster.local"]`, `"trustDomains":["Cluster"]`, "mesh.trustDomains[0]"},
		{`"trustDomains":["cluster.local"]`, `"trustDomains":["other.example.com"]`, "federated"},
		{`"key":["realm","role"],`, ``, "key of 0 names"},
		{`"authorizations":[`, `"authorizations":[null,`, "authorizations[0] is null"},
		{`"requests":[`, `"requests":[null,`, "requests[0] is null"},
		{`"net":"10.9.0.7/32"`, `"net":"10.9.0.7/33"`, "10.9.0.7/33"},
		{`"number":8080`, `"number":80800`, "80800"},
		{`"text":"shop/web"`, `"text":"web"`, "NAMESPACE/NAME"},
		{`}`, `}}`, ""},
	} {
		bad := strings.Replace(string(good), c.old, c.new, 1)
		if c.old == "}" {
			bad = string(good) + "{}"
		}
		if bad == string(good) {
			t.Fatalf("%s is not in %s", c.old, good)
		}
		if _, err := policy.DecodeSet([]byte(bad)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s in place of %s: %v; want %q", c.new, c.old, err, c.want)
		}
	}
	for _, data := range []string{"", "null", "[]", "{}", `{"peer":{"mode":"STRICT"}} x`, strings.Repeat(" ", policy.MaxSetBytes+1)} {
		if _, err := policy.DecodeSet([]byte(data)); err == nil {
			t.Errorf("%.40q is taken", data)
		}
	}
	var many policy.Set
	many.Peer.Mode = policy.Strict
	for i := range 20_001 {
		many.Authorizations = append(many.Authorizations, authz(policy.Deny, fmt.Sprint(i)))
	}
	if _, err := policy.NewEffective(&many); err == nil || !strings.Contains(err.Error(), "at most 20000") {
		t.Errorf("20,001 policies: %v", err)
	}
}

// FuzzDecodeSet checks that any input is either rejected, or can be evaluated, compiled for every enforcer and encoded
// again.
func FuzzDecodeSet(f *testing.F) {
	data, err := whole(f).Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte(`{"generation":1,"workload":{"namespace":"a"},"mesh":{"rootNamespace":"r","trustDomains":["td","old"],"paths":"NONE"},"peer":{"mode":"STRICT"}}`))
	q := request(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := policy.DecodeSet(data)
		if err != nil {
			return
		}
		e, err := policy.NewEffective(s)
		if err != nil {
			return
		}
		for _, c := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
			q := q
			q.Capability = c
			d := e.Decide(q)
			x := e.Explain(q)
			if d.Outcome != x.Decision.Outcome || x.Why == "" {
				t.Errorf("decides %+v, and explains %+v", d, x)
			}
			e.For(c)
		}
		again, err := s.Encode()
		if err != nil {
			return
		}
		if _, err := policy.DecodeSet(again); err != nil && len(data) < policy.MaxSetBytes/4 {
			t.Errorf("what was taken is not taken again: %v\n%s", err, again)
		}
		if !json.Valid(again) {
			t.Error("no JSON")
		}
	})
}
