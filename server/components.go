package server

import (
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/spire/follow"
	"github.com/chancery-project/chancery/trust"
)

// feeds are the components whose data the distributor sends to agents. Each is nil if it is not configured.
type feeds struct {
	naming *namingserver.Controller
	meshParts
	events []*events.Recorder // one for each cluster with API server access
}

// migrationFloor is how long the policies and secure naming of a new trust domain may take to reach the proxies. A
// proxy that met the new identities earlier would apply the wrong rules to them.
const migrationFloor = 2 * time.Second

// openFeeds opens naming, policies and the mesh, and the recorders of their Events.
func (s *core) openFeeds(all []*clusters.Cluster) (src feeds, err error) {
	pods := clusters.PodWatches(all)
	src.naming, err = s.settings.naming.Open(namingserver.Env{
		Authority: s.authority, Domain: s.settings.domain, Aliases: s.settings.aliases,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger, Metrics: s.registry, PodWatch: pods,
	})
	if err != nil {
		return src, err
	}
	src.meshParts, err = s.openMesh(src.naming, pods)
	if err != nil {
		return src, err
	}
	src.events, err = s.openEvents(src, pods)
	return src, err
}

// openDistribution connects the sources of bundles, naming and policies to the agents.
func (s *core) openDistribution(
	src feeds, all []*clusters.Cluster, byName map[string]csr.ClusterConfig,
) *distribute.Distributor {
	c := s.settings
	var renewalAge time.Duration
	for _, cluster := range byName {
		renewalAge = max(renewalAge, cluster.RenewalAge())
	}
	d := distribute.Open(distribute.Config{
		Domain: c.domain, Authority: s.authority, Sealer: s.sealer, Issuance: s.issuance, StatusRecords: s.statusRecords,
		Keys: s.keys.Store(), Log: s.log, Clusters: slices.Collect(maps.Keys(byName)), RenewalAge: renewalAge,
		ActorOf: access.ActorOf, Naming: src.naming.Source(), Policies: src.policies.Subscribe(),
		Own: s.certificate, ClusterMesh: src.mesh.Publishers.ClusterResources(),
		Profile: c.profile, Logger: s.logger, Metrics: s.registry,
		ConsumersFile: filepath.Join(c.State.Dir, "consumers.sealed"),
		Mesh:          src.mesh.Publishers.Resources(),
		ReissueRate:   c.Rotation.ReissueRate, AwaitDelivered: c.Rotation.AwaitDelivered,
		Siblings: c.Siblings, SiblingsDir: c.State.Dir, KeyStores: s.keys, Nodes: s.rememberNode(),
	})
	d.Siblings().Set().Declare(c.Siblings != nil)
	if file := c.crlFile(); file != "" {
		d.Siblings().Set().Adopt(file)
	}
	for _, cluster := range all {
		cluster.OnTerminated(d.Consumers().Liveness.PodTerminated)
	}
	s.connectAgents(src, d.Agents())
	return d
}

// openRotation creates the manager of root and issuer rotations, and lets siblings ask it for reports.
func (s *Server) openRotation(
	d *distribute.Distributor, publisher *publish.Publisher, byName map[string]csr.ClusterConfig,
	names planner.NamesInUse,
) *controller.Manager {
	c := s.settings
	if on := c.Rotation.CrossSign; on != nil && *on {
		s.logger.Warn("with rotation.crossSign: true, a root rotation breaks programs that use java-spiffe; " +
			"see docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root")
	}
	m := controller.New(controller.Config{
		Config: planner.Config{
			Domain: c.domain, Authority: s.authority, StatusRecords: s.statusRecords,
			Floor: c.rotation.Readers, Propagation: c.publishing.Floor(), MigrationFloor: migrationFloor,
			AwaitsPolling: c.Rotation.Readers == "", LeafTTL: c.profile.MaxTTL(), Profile: c.profile,
			RootMaxAge: c.rotation.RootMaxAge, UndoFor: c.rotation.UndoFor, TokenTTL: c.jwt.LongestTTL(),
			Webhooks: c.needsWebhooks(), KeyType: c.keys.Type(),
			Follows: c.parent.Followed().Pin != "", FollowRoots: c.Parent != nil && c.Parent.FollowRoots,
			Parent: s.parent.ForRotations(), Siblings: d.Siblings().Set(), Publisher: publisher, Distributor: d,
			Consumers: d.Consumers(), Linkerd: c.linkerd.WatchRoots(byName), Server: s, Names: names,
			DerivesNames: s.derivesNames, FileCRLs: d.FileCRLs(), HasClusters: len(byName) > 0,
		},
		Replacement: c.replacement, Log: s.log, Logger: s.logger, Metrics: s.registry,
	})
	d.Siblings().Exchange(siblings.Caller{Own: s.own}, m.Planner.Gatherer.ReportForSiblings)
	return m
}

// federated returns the trust domains under `federation`.
func (s *core) federated() []trust.Domain { return s.current().federation.Domains() }

// openFederation creates the controller that fetches federated bundles and serves this CA's own.
func (s *core) openFederation(
	d *distribute.Distributor, jwt *jwtkeys.Controller, followed *follow.Controller,
) (*federation.Controller, error) {
	c := s.settings
	f, err := federation.Open(federation.Config{
		Wrap: jwt.Discovery.Wrap, Followed: followed.Fetches, Endorse: d.Endorse,
		Settings: c.federation, Domain: c.domain, Aliases: c.aliases, Authority: s.authority, Log: s.log, Own: s.certificate,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger, Metrics: s.registry,
	})
	if err != nil {
		return nil, err
	}
	d.Agents().OnUnknown(f.Unknown)
	return f, nil
}

// openReplicas creates the component that lists and forgets replicas.
func (s *core) openReplicas() *adminapi.Replicas {
	return adminapi.OpenReplicas(adminapi.ReplicasConfig{
		Settings: s.settings.stateStore, Authority: s.authority, StatusRecords: s.statusRecords, Log: s.log,
		ActorOf: access.ActorOf,
		Metrics: s.registry,
	})
}

// openSampler creates the sampler that lints some certificates after issuance.
func (s *core) openSampler() *ca.Sampler {
	found := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "chancery_ca_lint_findings_total",
		Help: "Sampled certificates that failed an RFC lint after issuance. Each one is a bug.",
	})
	s.registry.MustRegister(found)
	return &ca.Sampler{Logger: s.logger, Found: found.Inc}
}

// openSigner creates the signer of Kubernetes certificate requests. It returns nil if that is not configured.
func (s *Server) openSigner(
	d *distribute.Distributor, sampler *ca.Sampler, byName map[string]csr.ClusterConfig,
) (*signer.Service, error) {
	c := s.settings
	return c.signing.Open(signer.Env{
		Domain: c.domain, Authority: s.authority, Profile: c.profile, Clusters: byName, Log: s.log,
		Sampler: sampler, Agents: d.Agents(), Revocations: d, Logger: s.logger, Metrics: s.registry,
		DerivesNames: s.derivesNames, PodWatch: clusters.PodWatches(s.clusters),
	})
}
