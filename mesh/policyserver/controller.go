package policyserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/rotate/restarts"
	"github.com/chancery-project/chancery/trust"
)

// Authority is what a Controller needs of the server's CA.
type Authority interface {
	webhook.Authority
	// Document returns the newest version, and NextDocument a channel that is closed when there is another.
	Document() *document.Document
	NextDocument() <-chan struct{}
}

// Env holds the parts of a server that a Controller needs.
type Env struct {
	Authority   Authority
	Certificate webhook.Certificate
	Domain      trust.Domain
	Aliases     []trust.Domain // trustDomainAliases
	// Federated returns the federated trust domains in the config. It is optional.
	Federated  func() []trust.Domain
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Naming     interface{ Pods() []policy.Workload } // knows further pods; nil without secure naming
	KeysFile   string                                // JWKS cache
	GoodFile   string                                // last valid version of each object
	Logger     *slog.Logger
	Metrics    prometheus.Registerer
	// Linkerd is nil without the group `linkerd`. Linkerd's objects are then read only from files, with the defaults.
	Linkerd *linkerd.Settings
	// Proxies is the cluster of the Linkerd proxies; zero if none are served.
	Proxies clusters.Config
	// MeshFiles describes the files that the service registry reads.
	MeshFiles FileSources
	PodWatch  podwatch.Shared // optional
	// Clusters are those whose objects the server may read. See ExportCheckInput.
	Clusters []clusters.Config
	Restarts restarts.Settings // where the servers may evict pods
}

// Controller assembles and runs the policies of a server. Sources pass their objects to the intake, and from those the
// attachers compute each workload's set. Its other parts report on them.
type Controller struct {
	Reports   *AgentReports
	Coverage  *Coverage
	Health    *Health
	Clusters  *Clusters
	Migration *Migration
	Admin     *Admin
	// Linkerd is nil unless Linkerd proxies are served.
	Linkerd *LinkerdProxies

	env       Env
	settings  *Settings
	parser    parse.Parser
	attachers *percluster.Attachers
	intake    *Intake
	revisions ResourceVersions
	revoked   *revocationPolicy
	good      *LastGood
	sources   *sources
	ignored   ignoredKinds
	writers   []*statusWriter // one for each of sources.readers
	webhook   *webhook.Server // nil without policy.webhook
}

// Open creates a Controller. It contacts no API server before Run.
func (p *Settings) Open(env Env) (*Controller, error) {
	mesh, err := openMeshSettings(p, env)
	if err != nil {
		return nil, err
	}
	keys := openKeyCache(p, env)
	parser := parse.Parser{DefaultNamespace: p.config.DefaultNamespace, RootNamespace: mesh.root, Linkerd: env.Linkerd}
	listed := listSources(p, env)
	attachers := percluster.New(percluster.Config{
		Mesh: mesh.current(), Sources: listed, Isolated: p.config.IsolateClusters,
		Resolver: func() attach.Resolver { return parser.Resolver() },
	})
	c := &Controller{
		Reports: newAgentReports(), env: env, settings: p, parser: parser, attachers: attachers,
		intake:  newIntake(attachers, keys.fetcher, mesh.root, env.Logger),
		revoked: &revocationPolicy{attachers: attachers, domain: env.Domain, root: mesh.root},
		good:    NewLastGood(env.GoodFile, env.Logger),
	}
	c.revoked.update(env.Authority.Document())
	c.good.Restore(c.intake, parser.ParseJSON, collect.Map(listed, func(s percluster.Source) string { return s.Name }))

	c.sources = &sources{mesh: mesh, keys: keys, intake: c.intake, attachers: attachers, reports: c.Reports}
	if err := c.openSources(); err != nil {
		return nil, err
	}
	if err := c.openReporting(); err != nil {
		return nil, err
	}
	c.Health.register(env.Metrics)
	limits.DeclareCapacity(env.Metrics, "policy_namespace_set_bytes", attachers.HeldUsage)
	return c, nil
}

// listSources returns the sources that the attachers wait for.
func listSources(p *Settings, env Env) (all []percluster.Source) {
	if len(p.config.Files) > 0 {
		all = append(all, percluster.Source{Name: sourceFiles})
	}
	for _, c := range p.clusters {
		all = append(all, percluster.Source{Name: sourceOf(c.name), Cluster: c.name})
	}
	for _, c := range linkerdClusters(p, env) {
		all = append(all, percluster.Source{Name: namespacesOf(c.name), Cluster: c.name, Namespaces: true})
	}
	return all
}

// openSources prepares the watches of the files and of the clusters.
func (c *Controller) openSources() (err error) {
	env := c.env
	s := c.sources
	if paths := c.settings.config.Files; len(paths) > 0 {
		s.files = newFileSource(paths, env, c.parser, c.intake)
	}
	for i, one := range c.settings.clusters {
		api, err := env.PodWatch.API(one.name, one.kubeconfig)
		if err != nil {
			return fmt.Errorf("policy.clusters[%d]: %w", i, err)
		}
		r, err := newClusterReader(one, api, c.parser, c.intake, &c.revisions, env.Logger)
		if err != nil {
			return fmt.Errorf("policy.clusters[%d]: %w", i, err)
		}
		s.readers = append(s.readers, r)
		c.ignored = append(c.ignored, watchIgnored(env, one.name, api)...)
	}

	withLinkerd := linkerdClusters(c.settings, env)
	s.pods, err = openPodSource(withLinkerd, env)
	if err != nil {
		return err
	}
	s.namespaces, err = openNamespaces(withLinkerd, env, c.parser, c.intake)
	if env.Proxies.Name == "" {
		return err
	}
	installed, installedErr := openInstallation(env, s.pods.index)
	c.Linkerd = &LinkerdProxies{env: env, attachers: c.attachers, pods: s.pods.index, installation: installed}
	s.linkerd = c.Linkerd
	return errors.Join(err, installedErr)
}

// openReporting creates the parts that report on the sources' objects: to clusters, to admins and as health.
func (c *Controller) openReporting() (err error) {
	env := c.env
	s := c.sources
	c.Coverage = &Coverage{reports: c.Reports, ignored: c.ignored, hasLinkerd: env.Linkerd != nil, input: surveyInput{
		attachers: c.attachers, intake: c.intake, pods: s.pods, domain: env.Domain, root: s.mesh.root,
		linkerdCluster: env.Proxies.Name,
	}}
	statuses := &objectStatuses{
		attachers: c.attachers, intake: c.intake, pods: s.pods, coverage: c.Coverage, reports: c.Reports,
	}
	for _, r := range s.readers {
		c.writers = append(c.writers,
			&statusWriter{reader: r, statuses: statuses, isLeader: env.Authority.IsLeader, logger: env.Logger})
	}
	if config := c.settings.webhook; config != nil {
		caller := c.settings.clusters[c.settings.webhookOf]
		v := &validator{env: env, cluster: caller.name, parser: c.parser, mesh: s.mesh, coverage: c.Coverage}
		c.webhook, err = openWebhook(config, caller, v)
		if err != nil {
			return err
		}
	}
	c.Clusters = &Clusters{attachers: c.attachers, intake: c.intake}
	c.Migration = &Migration{attachers: c.attachers, intake: c.intake, mesh: s.mesh}
	c.Health = &Health{
		sources: s, intake: c.intake, attachers: c.attachers, reports: c.Reports, coverage: c.Coverage,
		ignored: c.ignored, writers: c.writers, webhook: c.webhook, clusters: c.settings.clusters,
		hasLinkerd: env.Linkerd != nil,
	}
	c.Admin = &Admin{
		actorOf: env.ActorOf, recordRead: env.RecordRead, parser: c.parser, sources: s, intake: c.intake,
		attachers: c.attachers, statuses: statuses, clusters: c.Clusters, ignored: c.Health.Ignored,
		lister: &clusterLister{clusters: env.Clusters, podWatch: env.PodWatch},
	}
	return nil
}

// Run keeps policies up to date until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	s := c.sources
	g, ctx := errgroup.WithContext(ctx)
	if s.files != nil {
		g.Go(func() error { return s.files.run(ctx) })
	}
	for _, w := range c.writers {
		g.Go(func() error { return w.run(ctx) })
	}
	for _, w := range s.pods.watches {
		g.Go(func() error { return w.Run(ctx) })
	}
	watch := func(run func(context.Context)) { g.Go(func() error { run(ctx); return nil }) }
	for _, w := range s.namespaces {
		watch(w.Run)
	}
	for _, k := range c.ignored {
		watch(k.watch.Run)
	}
	if l := c.Linkerd; l != nil {
		if l.services != nil {
			watch(l.services.Run)
		}
		watch(l.installation.Run)
	}
	defer time.AfterFunc(clusters.StartupWait, c.intake.useStored).Stop()
	g.Go(func() error { return s.keys.fetcher.Run(ctx) })
	g.Go(func() error { return s.keys.follow(ctx, c.intake) })
	g.Go(func() error { return c.good.Keep(ctx, c.intake) })
	g.Go(func() error { return s.mesh.follow(ctx, c.attachers, c.revoked) })
	if c.webhook != nil {
		g.Go(func() error { return c.webhook.Run(ctx) })
	}
	return g.Wait()
}

// Subscribe returns the source from which agents get a workload's policies.
func (c *Controller) Subscribe() meshsync.PolicySource {
	pods := c.sources.pods
	follow := func(w policy.Workload) meshsync.PolicySubscription { return pods.subscribe(c.attachers, w) }
	return meshsync.PolicySource{Subscribe: c.settings.checkingWaypoints(c.env.Logger, follow), At: c.revisions.At}
}

// Attachers returns the policies of each cluster.
func (c *Controller) Attachers() *percluster.Attachers { return c.attachers }

// Webhook returns the admission webhook, or nil if it is not configured.
func (c *Controller) Webhook() *webhook.Server { return c.webhook }

// Notices returns a function that lists the problems of a cluster's objects, for their authors. The function is not
// safe for concurrent use.
func (c *Controller) Notices(cluster string) func() []events.Notice {
	for _, w := range c.writers {
		if w.reader.name == cluster {
			return (&clusterNotices{reader: w.reader, statuses: w.statuses, ignored: c.ignored}).list
		}
	}
	return func() []events.Notice { return nil }
}
