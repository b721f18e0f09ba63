package attach

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func TestReplicasShareASetAndCountSingly(t *testing.T) {
	a := New(policy.Mesh{})
	changes := 0
	var all []*Subscription
	for _, name := range []string{"web-2", "web-1", "web-1", "web-3"} {
		s := a.Share(policy.Workload{Namespace: "shop", Name: name, Labels: map[string]string{"app": "web"}})
		s.OnChange(func() { changes++ })
		all = append(all, s)
	}
	all[0].Close()
	all[0].Close()
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "p"}
	target := policy.Target{Namespace: "shop", Labels: map[string]string{"app": "web"}}
	a.Put("files", policy.Object{Ref: ref, Target: target, Authorization: &policy.Authorization{
		Ref: ref, Target: target, Action: policy.Allow,
	}})
	x, _, _ := all[1].Set()
	y, _, _ := all[3].Set()
	if x != y || len(x.Authorizations) != 1 || a.Touched() != 1 || changes != 3 {
		t.Errorf("%d sets were computed and %d changes announced; the set is %+v", a.Touched(), changes, x)
	}
	status, _ := a.Status(ref, []policy.Workload{{Namespace: "shop", Name: "web-1", Labels: target.Labels}})
	const names = "[shop/web-1 shop/web-3]"
	if status.Attached != 2 || fmt.Sprint(status.Examples) != names || fmt.Sprint(a.Workloads()) != names ||
		a.Subscribed() != 2 {
		t.Errorf("the status is %+v, and the workloads are %v", status, a.Workloads())
	}
	for _, s := range all {
		s.Close()
	}
	if len(a.followed)+len(a.index.at)+len(a.index.only) != 0 {
		t.Errorf("%d workloads are left", len(a.followed))
	}
}
