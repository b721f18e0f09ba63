package meshsync

import (
	"fmt"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

// An agent that subscribes to a workload's policies receives them on its Sync stream, then each change in a separate
// message, and its status reports can be queried. An agent without subscriptions receives no policies, and an invalid
// request closes the stream.
func TestPoliciesGoToThoseWhoAsk(t *testing.T) { synctest.Test(t, testPoliciesGoToThoseWhoAsk) }

func testPoliciesGoToThoseWhoAsk(t *testing.T) {
	a := attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "files")
	x := New(Config{Policies: PolicySource{Subscribe: func(w policy.Workload) PolicySubscription { return a.Subscribe(w) }}})
	h := newHub(t, hub.Config{}, x)
	until := func(what string, ok func() bool) {
		t.Helper()
		synctest.Wait()
		eq(t, what, ok(), true)
	}
	a.Ready("files")
	publish(t, h, "1")
	one := connect(t, h, &hub.Caller{ID: "spiffe://td/ns/foo/sa/web"})
	none := connect(t, h, &hub.Caller{ID: "none"})
	<-one.updates
	<-none.updates
	said := &chanceryv1.PolicyWorkload{Key: "k", Namespace: "foo", ServiceAccount: "web", Labels: map[string]string{"app": "web"}}
	one.send(&chanceryv1.SyncRequest{Workloads: []*chanceryv1.PolicyWorkload{said}})
	u := <-one.updates
	if u.GetVersion() != 0 || len(u.GetPolicies()) != 1 || u.GetPolicies()[0].GetKey() != "k" {
		t.Fatalf("the first word is %v", u)
	}
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: "p"}
	a.Put("files", policy.Object{Ref: ref, Target: policy.Target{Namespace: "foo"}, Authorization: &policy.Authorization{Ref: ref, Target: policy.Target{Namespace: "foo"}, Action: policy.Allow}})
	u = <-one.updates
	set, err := policy.DecodeSet(u.GetPolicies()[0].GetSet())
	if err != nil || len(set.Authorizations) != 1 || set.Authorizations[0].Ref != ref {
		t.Fatalf("a change comes as %+v, %v", set, err)
	}
	said.Acknowledged = set.Generation
	said.Consumers = 1
	one.send(&chanceryv1.SyncRequest{Workloads: []*chanceryv1.PolicyWorkload{said}})
	until("the acknowledgement is known", func() bool {
		all := x.Policies.Reports()
		return len(all) == 1 && all[0].Acknowledged == set.Generation && all[0].Set.Generation == set.Generation && all[0].Consumers == 1
	})
	for _, agent := range h.Agents() {
		generation, problem := PoliciesOf(agent, "", "")
		eq(t, "the generation for "+agent.ID, fmt.Sprint(generation, problem), fmt.Sprint(set.Generation))
	}
	// Root and CRL updates continue as usual, and do not resend policies.
	publish(t, h, "2")
	for _, s := range []*link{one, none} {
		if u := <-s.updates; u.GetVersion() == 0 || len(u.GetPolicies()) != 0 {
			t.Errorf("the next update is %v", u)
		}
	}
	none.send(&chanceryv1.SyncRequest{Workloads: []*chanceryv1.PolicyWorkload{{Key: "k"}}})
	if err := <-none.ended; status.Code(err) != codes.InvalidArgument {
		t.Errorf("a workload without a namespace gives %v", err)
	}
	close(one.requests)
	until("nothing is left of those who went", func() bool { return len(x.Policies.Reports()) == 0 && len(a.Workloads()) == 0 })
}

// Several clusters can have a pod of one name, and each has its own defaults.
func TestPoliciesAreFollowedInTheAgentsCluster(t *testing.T) {
	a := attach.New(policy.Mesh{TrustDomains: []string{"td"}})
	followed := "nothing"
	registry := NewPolicyRegistry(PolicySource{Subscribe: func(w policy.Workload) PolicySubscription {
		followed = w.Cluster + " " + w.Name
		return a.Subscribe(w)
	}}, nil)
	s := registry.openPeer(hub.Peer{ID: "spiffe://td/ns/foo/sa/db", Origin: evidence.Origin{Cluster: "west"}, Wake: func() {}})
	defer s.Close()
	s.Subscribe([]*chanceryv1.PolicyWorkload{{Key: "k", Namespace: "foo", ServiceAccount: "db", Name: "db-0"}})
	if followed != "west db-0" {
		t.Errorf("followed %s", followed)
	}
}
