package attach

import (
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// TestChangeIsOneStroke checks that Change applies additions and removals atomically, so that replacing one DENY policy
// with another leaves no gap.
func TestChangeIsOneStroke(t *testing.T) {
	denial := func(name string) policy.Object {
		ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: name}
		target := policy.Target{Namespace: "shop"}
		return policy.Object{Ref: ref, Target: target, Authorization: &policy.Authorization{Ref: ref, Target: target, Action: policy.Deny, Rules: []policy.Rule{{}}}}
	}
	a := New(policy.Mesh{TrustDomains: []string{"td"}}, "files")
	a.Replace("files", []policy.Object{denial("old"), denial("stays")})
	sub := a.Subscribe(policy.Workload{Namespace: "shop", Name: "web-1"})
	defer sub.Close()
	_, before, changed := sub.Set()
	touched := a.Touched()
	a.Change("files", []policy.Object{denial("new"), denial("stays")}, []policy.Ref{denial("old").Ref, denial("never").Ref})
	<-changed
	set, after, _ := sub.Set()
	if len(set.Authorizations) != 2 || set.Authorizations[0].Ref.Name != "new" || set.Authorizations[1].Ref.Name != "stays" || after != before+1 || a.Touched() != touched+1 {
		t.Errorf("generation %d after %d, %d sets made, %+v", after, before, a.Touched()-touched, set.Authorizations)
	}
	a.Change("files", []policy.Object{denial("new")}, nil)
	if _, again, _ := sub.Set(); again != after || a.Touched() != touched+1 {
		t.Errorf("generation %d after %d, though nothing changed", again, after)
	}
}
