package policyserver

import (
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
)

// TestOlderIsNoRejection checks that an agent that refuses stale policies is reported with the cluster, kind and both
// resource versions, and separately from one whose proxy rejects policies.
func TestOlderIsNoRejection(t *testing.T) {
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "a"}
	set := &policy.Set{Generation: 3, Authorizations: []*policy.Authorization{{Ref: ref}}}
	word := []*chanceryv1.PolicyRejection{{Resource: "chancery.http.deny", Why: "no"}}
	newer := []*chanceryv1.PolicyReading{{Cluster: "east", Kind: "AuthorizationPolicy", Revision: 300}}
	read := func(failing bool) []meshsync.ResourceVersion {
		return []meshsync.ResourceVersion{{Cluster: "east", Kind: "AuthorizationPolicy", Revision: 100, Failing: failing}}
	}
	all := []meshsync.PolicyReport{
		{Agent: "x", Workload: policy.Workload{Namespace: "shop", Name: "c"}, Set: set, Acknowledged: 3, Consumers: 1, Rejections: word},
		{Agent: "x", Workload: policy.Workload{Namespace: "shop", Name: "b"}, Set: set, Newer: newer, Read: read(true), Rejections: word},
		{Agent: "x", Workload: policy.Workload{Namespace: "shop", Name: "a"}, Set: set, Newer: newer, Read: read(false), Rejections: word},
	}
	n, some := Older(all)
	want := []string{
		"shop/a of x: it keeps another server's AuthorizationPolicy from cluster east at revision 300, and rejects this server's revision 100",
		"shop/b of x: it keeps another server's AuthorizationPolicy from cluster east at revision 300, and rejects this server's revision 100; this server cannot read them now",
	}
	if n != 2 || !slices.Equal(some, want) {
		t.Errorf("older are %d: %s", n, strings.Join(some, "\n"))
	}
	if n, some := Rejected(all); n != 1 || !slices.Equal(some, []string{"shop/c of x: chancery.http.deny: no"}) {
		t.Errorf("rejected are %d: %s", n, strings.Join(some, "\n"))
	}
	if r := rolloutOf(all, nil)[ref]; r.Agents != 3 || r.Acknowledged != 1 || len(r.Rejections) != 1 {
		t.Errorf("of the object it is said %+v", r)
	}
}

func TestRolloutOfPortPolicies(t *testing.T) {
	ref := func(kind string) policy.Ref { return policy.Ref{Group: "policy.linkerd.io", Kind: kind, Name: "x"} }
	route := &policy.Route{Ref: ref("HTTPRoute"), Grants: []*policy.Grant{{Ref: ref("AuthorizationPolicy")}}}
	set := &policy.Set{Generation: 2, Ports: []policy.PortPolicy{{Ref: ref("Server"), Routes: []*policy.Route{route}}}}
	reports := []meshsync.PolicyReport{{Set: set, Acknowledged: 2}, {Set: set}}
	all := rolloutOf(reports, map[policy.Ref][]policy.Ref{ref("AuthorizationPolicy"): {ref("NetworkAuthentication")}})
	for _, kind := range []string{"Server", "HTTPRoute", "AuthorizationPolicy", "NetworkAuthentication"} {
		if r := all[ref(kind)]; r == nil || r.Agents != 2 || r.Acknowledged != 1 {
			t.Errorf("%s: %+v", kind, r)
		}
	}
}
