package server

import (
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/admin/remote"
	"github.com/chancery-project/chancery/internal/server/clusters"
	"github.com/chancery-project/chancery/rotate/staged"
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
			inBubble(t, func(t *testing.T) {
				parent := startParent(t, 2, "east", "west")
				east, west := parent.join("east", 2), parent.join("west", 1)
				all, old := []*site{parent, east, west}, parent.activeRoot()
				for _, s := range all[:2] {
					if s == east || c.alsoTheParent {
						s.stores[1].set(refusing)
						s.stops[1]()
					}
				}
				time.Sleep(20 * time.Second) // the agents and streams move to the first replicas
				defer parent.always(allAccept(all...))()
				parent.rotate(staged.Asked{Reason: document.ReasonCompromised, Deadline: c.deadline})
				parent.within(c.gone, distrust(old, all...))
				parent.within(2*time.Minute, settled(all...))
				checkNoOverrides(t, west)
			})
		})
	}
}

// callAs returns the config of a client that has a token of one of the parent's clusters.
func (s *site) callAs(cluster, namespace, account string) client.Config {
	c := s.clientConfig()
	c.ID = must(trust.WorkloadID(s.domain(), namespace, account))
	c.Cluster, c.Token = cluster, s.token(namespace, account)
	return c
}

func (s *site) requestIssuer(cluster, account string) error {
	request := must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest),
		must(ca.GenerateKey(ca.P256))))
	_, err := client.NewParent(s.callAs(cluster, "chancery", account)).SignUnder(s.t.Context(), request, s.activeRoot())
	return err
}

func TestADownstreamClustersTokensReachNoOtherRole(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		parent := startParent(t, 1, "east", "west")
		parent.check(parent.requestIssuer("west", "server"))
		server, key := parent.servers[0], must(ca.GenerateKey(ca.P256))
		svids := &remote.SVIDs{
			Settings: must(remote.Parse(remote.Config{
				Admins: []string{"spiffe://cluster.local/ns/ops/sa/ci"}, Listen: server.settings.Listen,
			})),
			Domain: parent.domain(), Document: server.authority.Document, Revocations: server.distributor.Revoked,
			Tainted: server.distributor.Tainted, OwnIssuer: server.distributor.OwnIssuer,
		}
		administer := func(cluster string) error {
			chain, _, err := client.New(parent.callAs(cluster, "ops", "ci")).Issue(t.Context(), key)
			parent.check(err)
			caller, err := svids.Authenticate(t.Context(), access.Peer{Chain: chain})
			if err == nil && caller.Role != access.Admin {
				return fmt.Errorf("the caller is %+v", caller)
			}
			return err
		}
		parent.check(administer("Kubernetes"))
		checkRefusal(t, administer("west"), "downstream cluster")
		svids.OwnClusters = []string{"west"}
		parent.check(administer("west"))

		t.Log("a forgotten cluster does not return under another account")
		must(server.downstream.Forget(t.Context(), "test", "west"))
		checkRefusal(t, parent.requestIssuer("west", "other"), "forgotten cluster west")
		must(server.downstream.Allow(t.Context(), "test", "west"))

		t.Log("with downstreamAccount, a cluster gets only that account's issuers")
		renewing := parent.callAs("west", "foo", "web")
		chain, bundle, err := client.New(renewing).Issue(t.Context(), key)
		parent.check(err)
		parent.account = "chancery/server"
		parent.roll()
		checkRefusal(t, parent.requestIssuer("west", "other"), "has its own CA")
		renewing.Token, renewing.Current = nil, func() *trust.Identity {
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

func TestOnlyAServerThatHasNeverFollowedRenewsWithoutAnEndorsement(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		parent := startParent(t, 1, "east")
		east := parent.newDownstream("east", 1)
		pin := east.pin
		expect := func(when string, want bool) {
			s := east.servers[0]
			p := followedParent{root: parent.activeRoot(), unpinned: &parentClients{
				settings: s.settings.parent, env: ParentEnv{Authority: s.authority, Domain: east.domain()},
			}}
			if p.upgrading() != want {
				t.Errorf("%s: it accepts a parent without an endorsement: %t", when, !want)
			}
		}
		east.link.set(refusing)
		east.startReplica(0)
		time.Sleep(5 * time.Second)
		expect("a new installation", false)
		east.stops[0]()
		east.link.set(working)
		east.pin = ""
		east.run()
		east.link.set(refusing)
		east.pin = pin
		east.roll()
		expect("the pin was added", true)
		east.link.set(working)
		east.within(time.Minute, east.isCurrent)
		expect("it follows", false)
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
	inBubble(t, func(t *testing.T) {
		parent := startParent(t, 1, "east")
		east, old := parent.join("east", 1), parent.activeRoot()
		parent.config = "keys: {svidType: mldsa65}\n"
		parent.roll()
		enforceCRLs(parent, east)
		defer parent.always(allAccept(parent, east))()
		parent.rotate(urgently)
		parent.within(2*hierarchyTTL, distrust(old, parent, east), settled(parent, east))
		checkNoOverrides(t, parent, east)

		parent.clusters = append(parent.clusters, "west")
		parent.roll()
		west := parent.join("west", 1)
		parent.within(time.Minute, allAccept(parent, east, west))
		for _, s := range []*site{east, west} {
			id, _ := s.agent.Current()
			for _, c := range append(id.Bundle.All(), id.Chain...) {
				if kind, err := ca.TypeOf(c.PublicKey); err != nil || kind != ca.MLDSA65 {
					t.Errorf("in %s, the key of %q is %v (%v)", s.name, c.Subject, kind, err)
				}
			}
		}
	})
}
