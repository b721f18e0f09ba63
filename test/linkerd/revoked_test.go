//go:build linux

package linkerd

import (
	"context"
	"slices"
	"testing"

	"github.com/linkerd/linkerd2-proxy-api/go/inbound"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func TestAPolicyLosesARevokedIdentityUntilItIsRestored(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	bin := chancery(t)
	m := newMesh(t, apiserver.Start(t, ""), bin, "linkerd", "127.0.0.1")
	m.installCRDs()
	m.apply(policies + "---" + readers("alice"))
	m.addReplica("never", "publishing: {linkerd: true}\npolicy: {clusters: [{name: Kubernetes}]}")
	conn := m.dialPolicies(m.inject("web", "web", m.publishedRoots(1)))
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	port := must(inbound.NewInboundServerPoliciesClient(conn).WatchPort(ctx,
		&inbound.PortSpec{Workload: m.app + ":web", Port: 9000}))
	expect := func(when string, want ...string) {
		t.Helper()
		policy, err := port.Recv()
		if err != nil || len(policy.GetAuthorizations()) != 1 {
			t.Fatalf("%s: got %v and %v", when, policy, err)
		}
		list := policy.GetAuthorizations()[0].GetAuthentication().GetMeshTLS().GetIdentities()
		got := collect.Map(list.GetIdentities(), (*inbound.Identity).GetName)
		if list == nil || len(list.GetSuffixes()) > 0 || !slices.Equal(got, want) {
			t.Fatalf("%s: got %v, want only %q", when, policy, want)
		}
	}
	alice := "spiffe://cluster.local/ns/" + m.app + "/sa/alice"
	expect("at first", m.name(m.app, "alice"), alice)
	m.admin("revoke", alice).Must()
	expect("after the revocation")
	m.admin("restore", alice).Must()
	expect("after the restore", m.name(m.app, "alice"), alice)
}
