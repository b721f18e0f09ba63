package meshagent

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// fixedMachine is an agent.Machine with the registrations of some paths.
type fixedMachine struct {
	agent.Machine
	paths   []string
	workers sync.WaitGroup
}

func (*fixedMachine) Name() string                  { return "vm1" }
func (m *fixedMachine) Registered(path string) bool { return slices.Contains(m.paths, path) }
func (m *fixedMachine) Go(ctx context.Context, run agent.Component) {
	m.workers.Go(func() { run(ctx) })
}

func TestAProxyOnAMachineKeepsTheIdentityOfItsPolicies(t *testing.T) {
	m := new(fixedMachine)
	p := newMachinePolicies(m, t.TempDir(), slog.New(slog.DiscardHandler))
	t.Cleanup(m.workers.Wait)
	list := func(accounts ...string) {
		m.paths = collect.Map(accounts, func(account string) string { return "/ns/shop/sa/" + account })
		p.Listed()
	}
	proxy := socket.Peer{UID: 7, PID: 1}
	other := socket.Peer{UID: 7, PID: 2}
	expect := func(peer socket.Peer, want string) {
		t.Helper()
		if got, pinned := p.PinnedIdentity(peer); got != want || pinned != (want != "") {
			t.Errorf("process %d is pinned to %q, want %q", peer.PID, got, want)
		}
	}
	list("a", "b")
	r := must(p.subscribe(t.Context(), proxy, must(trust.ParseID("spiffe://own.test/ns/shop/sa/a"))))
	asked, _ := p.Subscriptions()
	allow := must((&policy.Set{Generation: 5, Peer: policy.PeerModes{Mode: policy.Strict}, Workload: policy.Workload{
		Namespace: "shop", ServiceAccount: "a", Labels: map[string]string{"app": "x"},
	}}).Encode())
	send := func() { p.Take([]*chanceryv1.PolicySet{{Key: asked[0].GetKey(), Generation: 5, Set: allow}}) }
	if send(); r.Ready() != nil || r.Table.Status().Workload.Labels["app"] != "x" {
		t.Errorf("the server's labels were not taken: %s", r)
	}
	list("b", "a")
	expect(proxy, "/ns/shop/sa/a")
	expect(other, "")
	list("b")
	expect(proxy, "/ns/shop/sa/a")
	expect(other, "")
	if send(); !strings.Contains(policy.WhyNotInMesh(r.Table.Status().Set), "no registration for /ns/shop/sa/a") {
		t.Errorf("without its registration: %s", r)
	}
}
