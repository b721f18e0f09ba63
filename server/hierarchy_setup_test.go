package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// In a hierarchy, each cluster is a CA with its own store and site, and one pod.

// hierarchyTTL is the lifetime of all leaves.
const hierarchyTTL = 4 * time.Minute

// newCluster returns a CA without a state. Several CAs of one cluster have names such as east and east-2nd.
func newCluster(w *world.World, name string, replicas int) *simulatedCA {
	s := newCA(w, name, replicas, "issuanceLog: log",
		fmt.Sprintf("profile: {defaultTTL: %s, maxTTL: %[1]s}", hierarchyTTL))
	s.issuerTTL = 7 * day
	s.preparePhaseHolds()
	return s
}

func (s *simulatedCA) cluster() string {
	name, _, _ := strings.Cut(s.Name, "-")
	return name
}

// startParent starts a parent CA whose config lists some clusters.
func startParent(w *world.World, replicas int, clusters ...string) *simulatedCA {
	s := newCluster(w, "parent", replicas)
	s.runAsParent(clusters...)
	return s
}

func (s *simulatedCA) runAsParent(clusters ...string) {
	if len(clusters) > 0 {
		s.listClusters("", clusters...)
	}
	s.create()
	s.run()
}

// listClusters puts downstream clusters into the config. They all use the same service account.
func (s *simulatedCA) listClusters(downstreamAccount string, names ...string) {
	all := []string{s.ClusterConfig(world.Cluster, "")}
	for _, name := range names {
		all = append(all, s.ClusterConfig(name, fmt.Sprintf("downstreamAccount: %q", downstreamAccount)))
	}
	s.configure("clusters: ["+strings.Join(all, ", ")+"]",
		"issuers: [{identity: 'spiffe://cluster.local/ns/chancery/sa/server', maxLifetime: 168h}, "+
			"{identity: 'spiffe://cluster.local/ns/chancery/sa/other', maxLifetime: 168h}]")
}

func (s *simulatedCA) pin() string { return s.servers[0].distributor.ServerPin() }

// follow puts a parent into the config. Without a pin, the servers only get their issuers from it.
func (s *simulatedCA) follow(parent *simulatedCA, pin string) {
	s.followWith(parent, pin, "tokenFile", s.TokenFile(world.IssuerAccount))
}

func (s *simulatedCA) followWith(parent *simulatedCA, pin, tokenKey, tokenFile string) {
	s.parent = parent
	s.Config["parent"] = fmt.Sprintf(
		"{lifetime: %s, chancery: {server: %q, cluster: %s, %s: %q, serverRoots: %q, bundleKey: %q}}",
		s.issuerTTL, parent.Server(), s.cluster(), tokenKey, tokenFile, parent.RootsFile(), pin)
}

// newDownstream creates a CA under the parent's current roots. It does not run yet.
func (s *simulatedCA) newDownstream(name string, replicas int) *simulatedCA {
	d := newCluster(s.World, name, replicas)
	d.issuerTTL = s.issuerTTL
	d.follow(s, s.pin())
	d.create(must(s.document().Bundle(s.domain())).All()...)
	return d
}

// join starts a downstream server that follows the parent.
func (s *simulatedCA) join(name string, replicas int) *simulatedCA {
	s.T.Helper()
	d := s.newDownstream(name, replicas)
	d.run()
	d.Within(time.Minute, d.isCurrent)
	return d
}

func (s *simulatedCA) run() {
	s.T.Helper()
	s.startReplicas()
	s.runPod()
}

// runPod starts the cluster's pod, and waits for its SVID.
func (s *simulatedCA) runPod() {
	s.T.Helper()
	s.startPod(s.cluster())
	s.Within(time.Minute, s.podsWork)
}

// leader waits for a leader, and returns its index.
func (s *simulatedCA) leader() int {
	s.T.Helper()
	var all []int
	s.Within(time.Minute, func() error {
		if all = s.leaders(); len(all) == 0 {
			return errors.New("there is no leader")
		}
		return nil
	})
	return all[0]
}

// killLeader kills the leader, and starts it again after its lease has expired.
func (s *simulatedCA) killLeader() {
	s.T.Helper()
	i := s.leader()
	s.Replicas[i].Kill()
	time.Sleep(20 * time.Second)
	s.startReplica(i)
	s.Within(time.Minute, s.readyAt(i))
}

func (s *simulatedCA) rotate(q planner.Request) {
	s.T.Helper()
	q.Kind = document.KindRoot
	s.Check(s.rotateAt(0, q))
}

func (s *simulatedCA) command(c controller.Change) {
	s.T.Helper()
	s.Check(s.changeAt(0, c))
}

// isCurrent holds if the parent knows that this server has applied everything.
func (s *simulatedCA) isCurrent() error {
	all := s.parent.servers[0].downstream.Clusters.List()
	for _, c := range all {
		if c.GetName() == s.cluster() && c.GetCurrent() && c.GetSigningRoot() != "" {
			return nil
		}
	}
	return fmt.Errorf("%s is not up to date: %v; findings %q", s.Name, all, s.allFindings())
}

// distrust holds if the given root is absent from every cluster's state and workloads.
func distrust(root string, clusters ...*simulatedCA) func() error {
	return func() error {
		for _, s := range clusters {
			v := s.svid()
			stored := s.state().Authorities.Get(document.KindRoot, root) != nil
			if stored || v == nil || slices.Contains(rootIDs(v), root) {
				return fmt.Errorf("%s still trusts root %s; rotation %+v; gates %q", s.Name, root, s.state().Rotation,
					s.waiting())
			}
		}
		return nil
	}
}

// settled holds if no cluster rotates, and all have only the first one's root and accept each other.
func settled(clusters ...*simulatedCA) func() error {
	return func() error {
		root := clusters[0].activeRoot()
		for _, s := range clusters {
			if err := s.inPhase("")(); err != nil {
				return err
			}
			if s.podsTrustOnly(root)() != nil || s.activeRoot() != root {
				return fmt.Errorf("%s does not have only root %s; findings %q", s.Name, root, s.allFindings())
			}
		}
		return allAccept(clusters...)()
	}
}

// asAdmin returns the context of an admin's call.
func (s *simulatedCA) asAdmin() context.Context {
	return access.WithCaller(s.T.Context(), access.Caller{Name: "test", Role: roles.Admin})
}

// revoke revokes what a predicate selects, and waits as the command does.
func (s *simulatedCA) revoke(p *chanceryv1.Predicate) *chanceryv1.RevokeResponse {
	s.T.Helper()
	resp, err := s.servers[0].distributor.Admin.Revoke(s.asAdmin(),
		&chanceryv1.RevokeRequest{Predicate: p, Wait: durationpb.New(10 * time.Second)})
	s.Check(err)
	return resp
}

// enforceCRLs revokes a certificate, so that every workload needs the CRL of each issuer from then on.
func enforceCRLs(clusters ...*simulatedCA) {
	parent := clusters[0]
	parent.revoke(&chanceryv1.Predicate{Serial: "0badc0de"})
	for _, s := range clusters {
		s.Within(10*time.Second, s.podsHaveCRLs)
	}
	parent.Within(10*time.Second, allAccept(clusters...))
}
