package server

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/linkerd"
	"github.com/chancery-project/chancery/mesh/namedpods"
	"github.com/chancery-project/chancery/mesh/peers"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// The files mesh*.go wire in the optional part of the server: policies, the service registry, Kuma and Linkerd. Apart
// from config.go, no other file may import those packages, which test/house checks.

// meshParts are the mesh's components. Each is nil if it is not configured.
type meshParts struct {
	policies *policyserver.Controller
	mesh     *control.Controller
	proxies  *linkerd.Endpoint // serves Linkerd proxies; see openLinkerd
}

// openMesh opens the policies and the service registry.
func (s *core) openMesh(names *namingserver.Controller, pods podwatch.Shared) (m meshParts, err error) {
	c := s.settings
	linkerdSettings, proxies, err := c.linkerdPolicies()
	if err != nil {
		return m, err
	}
	m.policies, err = c.policies.Open(policyserver.Env{
		Linkerd: linkerdSettings, Proxies: proxies, MeshFiles: c.mesh.FileSources(), PodWatch: pods,
		Clusters:  c.clusters.Besides(clusters.Config{}),
		Authority: s.authority, Certificate: s.certificate, Domain: c.domain, Aliases: c.aliases, Federated: s.federated,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Naming: namedpods.Source(names.Pods),
		KeysFile: c.PolicyKeys(), GoodFile: c.PolicyObjects(), Logger: s.logger, Metrics: s.registry,
	})
	if err != nil {
		return m, err
	}
	m.mesh, err = c.mesh.Open(control.Env{
		Isolated: c.Policy != nil && c.Policy.IsolateClusters, GlobalFile: c.globalExports(),
		GoodFile: c.meshObjects(), PolicyFiles: c.policies.Files(), PodWatch: pods,
		Naming: names, Policies: Attachers(), ActorOf: access.ActorOf, Logger: s.logger,
		Authority: s.authority, Certificate: s.certificate, Domain: c.domain, Aliases: c.aliases, Metrics: s.registry,
	})
	return m, err
}

// openEvents creates a recorder for each cluster with API server access.
func (s *core) openEvents(src feeds, pods podwatch.Shared) (all []*events.Recorder, _ error) {
	for i, c := range s.settings.Clusters {
		if c.Kubeconfig == "" && !c.InCluster {
			continue
		}
		policies := src.policies.Notices(c.Name)
		r, err := events.New(pods(c.Name).API(), func() []events.Notice {
			return slices.Concat(policies(), src.mesh.Findings.Notices(c.Name), src.naming.Notices(c.Name))
		}, s.authority.IsLeader, s.logger.With("cluster", c.Name))
		if err != nil {
			return nil, fmt.Errorf("clusters[%d]: %w", i, err)
		}
		all = append(all, r)
	}
	return all, nil
}

// connectAgents passes changes of the feeds to the agents, and the agents' reports to the feeds.
func (s *core) connectAgents(src feeds, hub *hub.Hub) {
	src.naming.OnChange(func(services ...string) {
		hub.Naming.Changed(services...)
		src.mesh.Publishers.NamingChanged(services...)
	})
	hub.SetMachineEntries(src.mesh.Publishers.MachineEntries())
	limits.DeclareCapacity(s.registry, "policy_subscription_bytes", hub.PolicyUsage)
	src.policies.Reports.SetSources(hub.Policies, hub.PolicyProblems)
}

// CheckMigration returns an error if the config rules out a migration to a trust domain.
func (s *Server) CheckMigration(to trust.Domain) error {
	return adminapi.CheckMigration(to, s.settings.aliases, s.federated())
}

// FormerUses returns what still refers to the trust domain that a migration leaves.
func (s *Server) FormerUses(from trust.Domain) []planner.Use {
	ofAgents := adminapi.FormerUses(s.distributor.Agents().Former)(from)
	return slices.Concat(ofAgents, s.naming.Former(from), s.policies.Migration.Former(from))
}

// MigrationBreaks describes what cannot follow a migration to a trust domain.
func (s *Server) MigrationBreaks(to trust.Domain) []string {
	return slices.Concat(s.policies.Migration.Breaks(to), s.naming.MigrationBreaks(to),
		control.MigrationBreaks(s.mesh, to.String()), s.podIDs.MigrationBreaks(to))
}

// openPeers opens the exchange of global Services with the other CAs of a fleet.
func (s *Server) openPeers() *peers.Exchange {
	return peers.New(peers.Env{
		Group: s.mesh.Global(), Domain: s.settings.domain, Authority: s.authority, Certificate: s.certificate,
		Endorse: s.distributor.Endorse, Logger: s.logger,
	})
}

// ztunnelServices returns the gRPC services that configure ztunnel, if there are any.
func (s *Server) ztunnelServices(service *csr.Service) []*grpc.ServiceDesc {
	return s.mesh.Ztunnels.Serve(control.ZtunnelEnv{
		Service: service, Policies: s.policies.Subscribe(), Linkerd: s.settings.Linkerd != nil,
	})
}

// openLinkerd assembles the services for Linkerd proxies, if linkerd.listen is set.
func (s *core) openLinkerd(service *csr.Service, controller *policyserver.Controller) (*linkerd.Endpoint, error) {
	e, err := s.settings.linkerd.Open(service, s.own)
	if e == nil {
		return nil, err
	}
	controller.Linkerd.ServeInbound(e.Server, func(ctx context.Context) (string, string, error) {
		p, err := e.Server.PolicyPeer(ctx)
		return p.Namespace, p.ServiceAccount, err
	}, e.Server.Recheck)
	return e, controller.Linkerd.ServeOutbound(e.Server, s.settings.linkerd.ClusterDomain, e.Server.Recheck)
}

// observeProxies tells the policies which pods and proxies there are.
func (s *Server) observeProxies() {
	known := policyserver.Surroundings{
		Pods: map[string]*podwatch.Watch{}, Ztunnel: s.mesh.Ztunnel, OptedIn: s.mesh.OptedIn,
		OpaquePorts: s.mesh.OpaquePorts, Admit: s.mesh.Admit, WaypointsOf: s.mesh.WaypointsOf,
		BackendsOf: s.mesh.BackendsOf,
	}
	for _, c := range s.clusters {
		if c.Pods != nil {
			known.Pods[c.Name] = c.Pods
		}
	}
	s.policies.Coverage.Observe(known)
}
