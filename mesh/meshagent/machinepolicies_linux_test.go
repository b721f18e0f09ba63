package meshagent

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
)

func TestAProxyOnAMachineKeepsTheIdentityOfItsPolicies(t *testing.T) {
	m, _ := offlineMachine(t)
	list := func(accounts ...string) {
		l := new(chanceryv1.MachineRegistrations)
		for _, a := range accounts {
			l.Registrations = append(l.Registrations, &chanceryv1.Registration{
				Id: a, SpiffeId: "spiffe://own.test/ns/shop/sa/" + a, Selectors: []string{"uid:7"},
			})
		}
		m.SetRegistrations(t.Context(), l)
	}
	proxy := socket.Peer{UID: 7, PID: 1}
	other := socket.Peer{UID: 7, PID: 2}
	expect := func(peer socket.Peer, want string) {
		t.Helper()
		var got []*registration
		if c, _, err := m.callerOf(context.Background(), peer); err == nil {
			got = c.matched
		}
		if fmt.Sprint(got) != want {
			t.Errorf("process %d has %s, want %s", peer.PID, got, want)
		}
	}
	list("a", "b")
	r := must(m.policies.subscribe(proxy, m.current().all[0]))
	asked, _ := m.policies.Subscriptions()
	allow := must((&policy.Set{Generation: 5, Peer: policy.PeerModes{Mode: policy.Strict}, Workload: policy.Workload{
		Namespace: "shop", ServiceAccount: "a", Labels: map[string]string{"app": "x"},
	}}).Encode())
	send := func() { m.policies.Take([]*chanceryv1.PolicySet{{Key: asked[0].GetKey(), Generation: 5, Set: allow}}) }
	if send(); r.Ready() != nil || r.Table.Status().Workload.Labels["app"] != "x" {
		t.Errorf("the server's labels were not taken: %s", r)
	}
	list("b", "a")
	expect(proxy, "[registration a registration b]")
	expect(other, "[registration b registration a]")
	list("b")
	expect(proxy, "[]")
	expect(other, "[registration b]")
	if send(); !strings.Contains(policy.WhyNotInMesh(r.Table.Status().Set), "no registration for /ns/shop/sa/a") {
		t.Errorf("without its registration: %s", r)
	}
}

func TestRevocationFollowsAnUpdatedRegistration(t *testing.T) {
	m, list := offlineMachine(t)
	list(1, "uid:7")
	revoked := m.revocationOf(t.Context(), socket.Peer{UID: 7, GID: 9})
	await := func(want bool) {
		for changed := m.viewChanged.Next(); revoked() != want; changed = m.viewChanged.Next() {
			<-changed
		}
	}
	revoke := func() {
		t.Helper()
		if m.memberOf(m.current().all[0]).observeRevocation(&client.Refused{Reason: refusalRevoked}); !revoked() {
			t.Error("the revocation of the current registration's identity is ignored")
		}
	}
	await(false)
	revoke()
	list(2, "gid:9")
	await(false)
	revoke()
}
