package policy

import (
	"bytes"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
)

const (
	fine   = `{"ref":{"kind":"AuthorizationPolicy","namespace":"shop","name":"web"},"source":"a.yaml:1","accepted":true,"attached":7,"examples":["shop/web-1","shop/web-2"]}`
	broken = `{"ref":{"kind":"PeerAuthentication","namespace":"shop","name":"p"},"source":"cluster east","accepted":false,"attached":1,"errors":[{"field":"spec.mtls.mode","message":"is \u001b[2J"}]}`
	former = `{"ref":{"kind":"PeerAuthentication","namespace":"shop","name":"q"},"accepted":false,"lastGood":true,"attached":0,"warnings":[{"message":"not attached"}]}`

	linkerdRef = `{"ref":{"group":"policy.linkerd.io","kind":"AuthorizationPolicy","namespace":"shop","name":"a"},`
	dangling   = linkerdRef + `"accepted":true,"unresolved":[{"field":"spec.targetRef","message":"is missing"}]}`
)

func one(status string, agents, acknowledged uint32, rejections ...string) *chanceryv1.PolicyStatus {
	p := &chanceryv1.PolicyStatus{Status: []byte(status), Agents: agents, Acknowledged: acknowledged}
	for _, why := range rejections {
		p.Rejections = append(p.Rejections, &chanceryv1.PolicyRejection{Resource: "chancery.http.deny", Consumer: "envoy web-1", Why: why, Generation: 3})
	}
	return p
}

func TestShow(t *testing.T) {
	for _, c := range []struct {
		name, format string
		resp         *chanceryv1.ListPoliciesResponse
		want, err    string
	}{
		{"none", "text", &chanceryv1.ListPoliciesResponse{}, "no policies\n", ""},
		{"nothing read", "text", &chanceryv1.ListPoliciesResponse{Trouble: []string{"cluster east: not read yet"}}, "no policies\nproblem: cluster east: not read yet\n", "some policy sources cannot be read"},
		{"fine", "text", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(fine, 7, 6)}},
			"AuthorizationPolicy shop/web: accepted, 7 workloads, applied by 6 of 7 connected workloads (a.yaml:1)\n  selects shop/web-1, shop/web-2 and 5 more\n", ""},
		{"broken", "text", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(broken, 0, 0), one(former, 0, 0)}, Omitted: 3},
			"PeerAuthentication shop/p: INVALID, denies all traffic to its target, 1 workload (cluster east)\n  error: spec.mtls.mode: is \ufffd[2J\n" +
				"PeerAuthentication shop/q: INVALID, last valid version in effect, 0 workloads ()\n  warning: not attached\nand 3 more\n", "2 objects are invalid"},
		{"rejected", "text", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(fine, 1, 0, "no such filter")}},
			"AuthorizationPolicy shop/web: accepted, 7 workloads, applied by 0 of 1 connected workload, REJECTED (a.yaml:1)\n  selects shop/web-1, shop/web-2 and 5 more\n  rejected by envoy web-1: chancery.http.deny: no such filter\n",
			"proxies reject 1 object"},
		{"both", "json", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(broken, 1, 0, "no")}}, `"why": "no"`, "1 object is invalid, and proxies reject 1"},
		{"json", "json", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(fine, 7, 6)}, Generation: 9}, `"acknowledged": 6`, ""},
		{"unresolved", "text", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(dangling, 0, 0)}},
			"AuthorizationPolicy.policy.linkerd.io shop/a: accepted, UNRESOLVED, 0 workloads ()\n" +
				"  unresolved: spec.targetRef: is missing\n", "1 object has unresolved references"},
		{"group", "json", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one(dangling, 0, 0)}},
			`"group": "policy.linkerd.io"`, "unresolved"},
		{"revoked", "text", &chanceryv1.ListPoliciesResponse{
			Policies: []*chanceryv1.PolicyStatus{one(linkerdRef+`"accepted":false}`, 0, 0)},
		}, "AuthorizationPolicy.policy.linkerd.io shop/a: INVALID, grants nothing, 0 workloads ()\n", "invalid"},
		{"no JSON", "text", &chanceryv1.ListPoliciesResponse{Policies: []*chanceryv1.PolicyStatus{one("x", 7, 6)}}, "", "may be a different version"},
	} {
		var out bytes.Buffer
		all, err := joinStatuses(answersOf(c.resp))
		if err == nil {
			err = showStatus(&out, c.format, all)
		}
		if (err == nil) != (c.err == "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %v", c.name, err)
		}
		if (c.format == "text" && out.String() != c.want) || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: %q, want %q", c.name, out.String(), c.want)
		}
	}
}

// TestMissing checks that a missing policy is an error when requested by name, while an empty namespace is not.
func TestMissing(t *testing.T) {
	none := &listJSON{}
	some := &listJSON{Policies: make([]policyJSON, 1)}
	if err := missing(&chanceryv1.ListPoliciesRequest{Namespace: "shop", Name: "wbe"}, none); err == nil || !strings.Contains(err.Error(), "the server has no policy shop/wbe") {
		t.Errorf("a name that is not there: %v", err)
	}
	if err := missing(&chanceryv1.ListPoliciesRequest{Namespace: "shop"}, none); err != nil {
		t.Errorf("a namespace without: %v", err)
	}
	if err := missing(&chanceryv1.ListPoliciesRequest{Namespace: "shop", Name: "web"}, some); err != nil {
		t.Errorf("one that is there: %v", err)
	}
}

// TestFieldsAreDocumented checks that doc.go lists every field of -o json.
func TestFieldsAreDocumented(t *testing.T) {
	data, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(data), "\n// # JSON of status\n")
	section, _, _ = strings.Cut(section, "\n// # ")
	for _, v := range []any{listJSON{}, policyJSON{}, rejectionJSON{}, policy.Status{}, policy.Ref{}, policy.Problem{}} {
		for f := range reflect.TypeOf(v).Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && !strings.Contains(section, "`"+name+"`") {
				t.Errorf("field %s of %T is not there", name, v)
			}
		}
	}
}
