package server

import (
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// These tests check the limits on what one cluster can do to its parent and to the other clusters.

// A replica that is down but not declared dead makes its CA claim, in every phase, that it is about to finish.
func TestNoClusterStretchesTheDeadline(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	for name, c := range map[string]struct {
		deadline, gone time.Duration
		alsoTheParent  bool
	}{
		"a cluster lags":      {20 * time.Second, time.Minute, false},
		"the parent lags too": {20 * time.Second, time.Minute, true},
		"the least deadline":  {time.Second, 41 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				parent := startParent(w, 2, "east", "west")
				east := parent.join("east", 2)
				west := parent.join("west", 1)
				all := []*simulatedCA{parent, east, west}
				old := parent.activeRoot()
				for _, s := range all[:2] {
					if s == east || c.alsoTheParent {
						s.Replicas[1].Kill()
					}
				}
				time.Sleep(20 * time.Second) // the agents and streams move to the first replicas
				defer parent.Always(allAccept(all...))()
				parent.rotate(planner.Request{Reason: document.ReasonCompromised, Deadline: c.deadline})
				parent.Within(c.gone, distrust(old, all...))
				parent.Within(2*time.Minute, settled(all...))
				checkNoOverrides(t, west)
			})
		})
	}
}

func (s *simulatedCA) requestIssuer(cluster, account string) error {
	request := must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest),
		must(ca.GenerateKey(ca.P256))))
	_, err := client.NewParent(s.callAs(cluster, "chancery", account)).SignUnder(s.T.Context(), request, s.activeRoot())
	return err
}

func TestADownstreamClustersTokensReachNoOtherRole(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east", "west")
		parent.Check(parent.requestIssuer("west", "server"))
		server := parent.servers[0]
		key := must(ca.GenerateKey(ca.P256))
		svids := &remote.SVIDs{
			Settings: func() *remote.Settings {
				return must(remote.Parse(remote.Config{
					Admins: []string{"spiffe://cluster.local/ns/ops/sa/ci"}, Listen: server.state.settings.Listen,
				}))
			},
			Domain: parent.domain(), Document: server.state.authority.Document, Revocations: server.distributor.Revoked,
			Tainted: server.distributor.Tainted, OwnIssuer: server.distributor.OwnIssuer,
		}
		administer := func(cluster string) error {
			chain, _, err := client.New(parent.callAs(cluster, "ops", "ci")).Issue(t.Context(), key)
			parent.Check(err)
			caller, err := svids.Authenticate(t.Context(), access.Peer{Chain: chain})
			if err == nil && caller.Role != roles.Admin {
				return fmt.Errorf("the caller is %+v", caller)
			}
			return err
		}
		parent.Check(administer("Kubernetes"))
		checkRefusal(t, administer("west"), "downstream cluster")
		svids.OwnClusters = []string{"west"}
		parent.Check(administer("west"))

		t.Log("a forgotten cluster does not return under another account")
		must(server.downstream.Commands.Forget(t.Context(), "test", "west"))
		checkRefusal(t, parent.requestIssuer("west", "other"), "forgotten cluster west")
		must(server.downstream.Commands.Allow(t.Context(), "test", "west"))

		t.Log("with downstreamAccount, a cluster gets only that account's issuers")
		renewing := parent.callAs("west", "foo", "web")
		chain, bundle, err := client.New(renewing).Issue(t.Context(), key)
		parent.Check(err)
		parent.listClusters("chancery/server", "east", "west")
		parent.roll()
		checkRefusal(t, parent.requestIssuer("west", "other"), "has its own CA")
		renewing.Token = nil
		renewing.Current = func() *trust.Identity {
			return &trust.Identity{ID: renewing.ID, Chain: chain, Key: key, Bundle: bundle}
		}
		_, _, err = client.New(renewing).Issue(t.Context(), key)
		checkRefusal(t, err, csr.ReasonCluster)
		for _, c := range []client.Config{parent.callAs("west", "foo", "web"), parent.callAs("west", "chancery", "server")} {
			_, _, err := client.New(c).Issue(t.Context(), key)
			checkRefusal(t, err, "has its own CA")
		}
		parent.join("east", 1)
	})
}

func TestInvalidDownstreamAccounts(t *testing.T) {
	for want, c := range map[string]clusters.Config{
		"NAMESPACE/NAME":    {DownstreamAccount: "chancery"},
		"remove nodeAgents": {DownstreamAccount: "chancery/server", NodeAgents: []string{"chancery/agent"}},
	} {
		_, err := clusters.Parse([]clusters.Config{c})
		checkRefusal(t, err, want)
	}
	all := must(clusters.Parse([]clusters.Config{{Name: "west", Kubeconfig: "k", DownstreamAccount: "chancery/server"}}))
	for name, want := range map[string]string{"": "API server access is required", "west": "has downstreamAccount"} {
		_, err := all.WithServer("kubernetesAdmins.cluster", name)
		checkRefusal(t, err, want)
	}
}

func TestEveryClusterFollowsToAnMLDSARoot(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east")
		east := parent.join("east", 1)
		old := parent.activeRoot()
		parent.Config["keys"] = "{svidType: mldsa65}"
		parent.roll()
		enforceCRLs(parent, east)
		defer parent.Always(allAccept(parent, east))()
		parent.rotate(urgently)
		parent.Within(2*hierarchyTTL, distrust(old, parent, east), settled(parent, east))
		checkNoOverrides(t, parent, east)

		parent.listClusters("", "east", "west")
		parent.roll()
		west := parent.join("west", 1)
		parent.Within(time.Minute, allAccept(parent, east, west))
		for _, s := range []*simulatedCA{east, west} {
			for _, c := range slices.Concat(s.svid().OwnRoots(), s.svid().Chain) {
				if kind, err := ca.TypeOf(c.PublicKey); err != nil || kind != ca.MLDSA65 {
					t.Errorf("in %s, the key of %q is %v (%v)", s.Name, c.Subject, kind, err)
				}
			}
		}
	})
}
