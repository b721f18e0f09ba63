package hub

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// An agent that subscribes to a workload's policies receives them on its Sync stream, then each change in a separate
// message, and its status reports can be queried. An agent without subscriptions receives no policies, and an invalid
// request closes the stream.
func TestPoliciesGoToThoseWhoAsk(t *testing.T) {
	h, connect := start(t)
	a := attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "files")
	h.policies = NewPolicyRegistry(PolicySource{Subscribe: func(w policy.Workload) PolicySubscription { return a.Subscribe(w) }}, nil)
	a.Ready("files")
	publish(t, h, crl("1"))
	one := connect("spiffe://td/ns/foo/sa/web")
	none := connect("none")
	recv(t, one)
	recv(t, none)
	said := &chanceryv1.PolicyWorkload{Key: "k", Namespace: "foo", ServiceAccount: "web", Labels: map[string]string{"app": "web"}}
	send(t, one, &chanceryv1.SyncRequest{Workloads: []*chanceryv1.PolicyWorkload{said}})
	u := recv(t, one)
	if u.GetVersion() != 0 || len(u.GetPolicies()) != 1 || u.GetPolicies()[0].GetKey() != "k" {
		t.Fatalf("the first word is %v", u)
	}
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: "p"}
	a.Put("files", policy.Object{Ref: ref, Target: policy.Target{Namespace: "foo"}, Authorization: &policy.Authorization{Ref: ref, Target: policy.Target{Namespace: "foo"}, Action: policy.Allow}})
	u = recv(t, one)
	set, err := policy.DecodeSet(u.GetPolicies()[0].GetSet())
	if err != nil || len(set.Authorizations) != 1 || set.Authorizations[0].Ref != ref {
		t.Fatalf("a change comes as %+v, %v", set, err)
	}
	said.Acknowledged = set.Generation
	said.Consumers = 1
	send(t, one, &chanceryv1.SyncRequest{Workloads: []*chanceryv1.PolicyWorkload{said}})
	until(t, "the acknowledgement is known", func() bool {
		all := h.Policies()
		return len(all) == 1 && all[0].Acknowledged == set.Generation && all[0].Set.Generation == set.Generation && all[0].Consumers == 1
	})
	// Root and CRL updates continue as usual, and do not resend policies.
	publish(t, h, crl("2"))
	for _, s := range []chanceryv1.Issuance_SyncClient{one, none} {
		if u := recv(t, s); u.GetVersion() == 0 || len(u.GetPolicies()) != 0 {
			t.Errorf("the next update is %v", u)
		}
	}
	send(t, none, &chanceryv1.SyncRequest{Workloads: []*chanceryv1.PolicyWorkload{{Key: "k"}}})
	if _, err := none.Recv(); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a workload without a namespace gives %v", err)
	}
	if err := one.CloseSend(); err != nil {
		t.Fatal(err)
	}
	until(t, "nothing is left of those who went", func() bool { return len(h.Policies()) == 0 && len(a.Workloads()) == 0 })
}

// Several clusters can have a pod of one name, and each has its own defaults.
func TestPoliciesAreFollowedInTheAgentsCluster(t *testing.T) {
	a := attach.New(policy.Mesh{TrustDomains: []string{"td"}})
	followed := "nothing"
	registry := NewPolicyRegistry(PolicySource{Subscribe: func(w policy.Workload) PolicySubscription {
		followed = w.Cluster + " " + w.Name
		return a.Subscribe(w)
	}}, nil)
	s := &stream{id: "spiffe://td/ns/foo/sa/db", origin: evidence.Origin{Cluster: "west"}}
	registry.open(s, func() {})
	defer s.policies.Close()
	s.policies.Subscribe([]*chanceryv1.PolicyWorkload{{Key: "k", Namespace: "foo", ServiceAccount: "db", Name: "db-0"}})
	if followed != "west db-0" {
		t.Errorf("followed %s", followed)
	}
}
