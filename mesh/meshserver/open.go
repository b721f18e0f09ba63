package meshserver

import (
	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/namedpods"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
)

// layer is the mesh inside one open server.
type layer struct {
	settings *Settings
	env      server.OpenEnv
	policies *policyserver.Controller // nil if not configured
	mesh     *control.Controller      // nil if not configured
}

// Open opens the policies and the service registry, and connects them to the CA.
func (s *Settings) Open(env server.OpenEnv, hooks *server.Hooks) error {
	return (&layer{settings: s, env: env}).open(hooks)
}

func (l *layer) open(hooks *server.Hooks) error {
	s := l.settings
	env := l.env
	linkerdSettings, proxies, err := s.linkerdPolicies()
	if err != nil {
		return err
	}
	if s.policies != nil {
		if err := l.openPolicies(linkerdSettings, proxies); err != nil {
			return err
		}
		l.hookPolicies(hooks)
	}
	if s.mesh != nil {
		if err := l.openMesh(); err != nil {
			return err
		}
		l.hookMesh(hooks)
	}
	l.hookSync(hooks)
	hooks.Linkerd = s.linkerd.WatchRoots(env.Authenticators)
	checks := checks{policies: l.policies, mesh: l.mesh, clusters: env.Clusters, linkerdProfile: s.linkerd.Profile}
	checks.addTo(hooks)
	hooks.Serve = append(hooks.Serve, l.serve)
	return nil
}

func (l *layer) openPolicies(settings *linkerd.Settings, proxies clusters.Config) (err error) {
	s := l.settings
	e := l.env
	env := policyserver.Env{
		Linkerd: settings, Proxies: proxies, PodWatch: clusters.PodWatches(e.Clusters),
		Clusters:  s.clusters.Besides(clusters.Config{}),
		Authority: e.Authority, Certificate: e.Certificate, Domain: e.Domain, Aliases: e.Aliases,
		Federated: e.Federated, Restarts: e.Restarts,
		ActorOf: access.ActorOf, RecordRead: e.RecordRead,
		KeysFile: s.caches.keys, GoodFile: s.caches.policies, Logger: e.Logger, Metrics: e.Metrics,
	}
	if s.mesh != nil {
		env.MeshFiles = s.mesh.FileSources()
	}
	if e.Naming != nil {
		env.Naming = namedpods.Source(e.Naming.Pods)
	}
	l.policies, err = s.policies.Open(env)
	return err
}

func (l *layer) openMesh() (err error) {
	s := l.settings
	e := l.env
	env := control.Env{
		GlobalFile: s.caches.globalExports, GoodFile: s.caches.meshObjects, PodWatch: clusters.PodWatches(e.Clusters),
		Naming: e.Naming, ActorOf: access.ActorOf, Logger: e.Logger,
		Authority: e.Authority, Certificate: e.Certificate, Domain: e.Domain, Aliases: e.Aliases, Metrics: e.Metrics,
	}
	if l.policies != nil {
		env.Isolated = s.config.Policy.IsolateClusters
		env.PolicyFiles = s.policies.Files()
		env.Policies = l.policies.Attachers()
	}
	l.mesh, err = s.mesh.Open(env)
	if err != nil || s.config.Mesh.Injection == nil {
		return err
	}
	for _, c := range e.Authenticators {
		if cluster, ok := c.Cluster.(*podauth.Cluster); ok {
			cluster.Inspector.WatchInjection()
		}
	}
	return nil
}

func (l *layer) hookPolicies(h *server.Hooks) {
	p := l.policies
	h.Events = append(h.Events, p.Notices)
	h.NeedsCluster = append(h.NeedsCluster, p.Health.Needed)
	h.MigrationBreaks = append(h.MigrationBreaks, p.Migration.Breaks)
	h.FormerUses = append(h.FormerUses, p.Migration.Former)
	h.Health = append(h.Health, func(state *health.State) { state.Policies = p.Health.Status() })
	h.InvalidFiles = append(h.InvalidFiles,
		func() []server.InvalidFile { return invalidJWKSRoots(p.Health.RootsError()) })
	h.PodNotices = p.Coverage.Notifier()
}

func (l *layer) hookMesh(h *server.Hooks) {
	m := l.mesh
	h.NamingChanged = append(h.NamingChanged, m.Publishers.NamingChanged)
	h.Events = append(h.Events, func(cluster string) func() []events.Notice {
		return func() []events.Notice { return m.Findings.Notices(cluster) }
	})
	h.MigrationBreaks = append(h.MigrationBreaks, func(to trust.Domain) []string {
		return m.Publishers.MigrationBreaks(to.String())
	})
}

// hookSync sends policies and destinations to the agents, and their reports to the policies. Without either source, it
// still validates what agents request.
func (l *layer) hookSync(h *server.Hooks) {
	c := meshsync.Config{Logger: l.env.Logger, Metrics: l.env.Metrics}
	if l.policies != nil {
		c.Policies = l.policies.Subscribe()
	}
	if l.mesh != nil {
		c.Mesh = l.mesh.Publishers.Resources()
		c.ClusterMesh = l.mesh.Publishers.ClusterResources()
	}
	x := meshsync.New(c)
	limits.DeclareCapacity(l.env.Metrics, "policy_subscription_bytes", x.Policies.Usage)
	if l.mesh != nil {
		x.Policies.SetMachineEntries(l.mesh.Publishers.MachineEntries())
	}
	if l.policies != nil {
		l.policies.Reports.SetSources(x.Policies.Reports, x.Policies.Problems)
	}
	h.Sync = append(h.Sync, x)
	h.PodPolicies = meshsync.PoliciesOf
}
