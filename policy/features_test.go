package policy_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestASetNamesOnlyTheFeaturesThatItUses(t *testing.T) {
	s := whole(t)
	if got := string(pkitest.Must(s.Encode())); got != string(pkitest.Must(json.Marshal(s))) || strings.Contains(got, "require") {
		t.Errorf("a set without features is encoded as %s", got)
	}
	s.Requests[0].Rules[0].Required = true
	data := pkitest.Must(s.Encode())
	if !strings.HasSuffix(string(data), `,"requires":["required-jwt"]}`) {
		t.Errorf("a set with a required token is encoded as %s", data)
	}
	if back := pkitest.Must(policy.DecodeSet(data)); !reflect.DeepEqual(s, back) || policy.WhyUnsupported(back) != "" {
		t.Errorf("it is decoded as %+v", back)
	}
}

func TestDecodeSetIgnoresUnknownFields(t *testing.T) {
	s := whole(t)
	data := string(pkitest.Must(s.Encode()))
	for _, field := range []string{"generation", "namespace", "action", "field", "issuer", "mode"} {
		data = strings.ReplaceAll(data, `"`+field+`":`, `"later":{"x":[1]},"`+field+`":`)
	}
	if back, err := policy.DecodeSet([]byte(data)); err != nil || !reflect.DeepEqual(s, back) {
		t.Errorf("got %+v, %v", back, err)
	}
	var rule policy.RouteRule
	if err := json.Unmarshal([]byte(`{"later":1,"matches":[{"later":1}]}`), &rule); err != nil || len(rule.Matches) != 1 {
		t.Errorf("a route's rule: %+v, %v", rule, err)
	}
}

// The denial must not depend on the rest of the set, whose form the feature may have changed.
func TestASetWithAnUnknownFeatureDeniesEverything(t *testing.T) {
	open := set(authz(policy.Allow, "p", everything))
	good := strings.Replace(string(pkitest.Must(open.Encode())), "{", `{"requires":["required-jwt","later"],`, 1)
	for _, data := range []string{
		good, strings.Replace(good, `"action":"ALLOW"`, `"action":"LATER"`, 1),
		strings.Replace(good, `"action":"ALLOW"`, `"action":{"later":1}`, 1),
	} {
		s, err := policy.DecodeSet([]byte(data))
		if err != nil {
			t.Fatal(err)
		}
		if why := policy.WhyUnsupported(s); !strings.Contains(why, "feature later; upgrade the agent") {
			t.Errorf("the reason is %q", why)
		}
		if s.Generation != open.Generation || !reflect.DeepEqual(s.Workload, open.Workload) {
			t.Errorf("the denial is for %+v, generation %d", s.Workload, s.Generation)
		}
		cached := pkitest.Must(policy.DecodeSet(pkitest.Must(s.Encode())))
		for _, c := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel, policy.Linkerd} {
			q := request(t)
			q.Capability = c
			if d := effective(t, cached).Decide(q); d.Outcome != policy.Denied {
				t.Errorf("%s: %+v", c, d)
			}
		}
	}
}
