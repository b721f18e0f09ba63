package control

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/trust"
)

// Env holds the parts of a server that a Controller needs.
type Env struct {
	Authority   policyserver.Authority
	Certificate webhook.Certificate
	Domain      trust.Domain
	Aliases     []trust.Domain // trustDomainAliases
	Naming      *namingserver.Controller
	// Policies is nil if policies are not configured.
	Policies *percluster.Attachers
	// Isolated is policy.isolateClusters.
	Isolated bool
	// PolicyFiles are the paths of policy.files.
	PolicyFiles []string
	// GlobalFile keeps the exports of global Services across restarts. Optional.
	GlobalFile string
	// GoodFile keeps the last valid objects across restarts. Optional.
	GoodFile string
	ActorOf  access.ActorFunc
	Logger   *slog.Logger
	Metrics  prometheus.Registerer
	PodWatch podwatch.Shared // optional
}

// trustDomains returns the local trust domains and their aliases, the current one first.
func (env Env) trustDomains() []string {
	return policyserver.LocalDomains(env.Authority.Document(), env.Domain, env.Aliases)
}

// Controller assembles and runs the client side of the mesh: sources fill the registry, and publishers derive the
// tables that agents follow. Its other parts report on those.
type Controller struct {
	Publishers *Publishers
	Coverage   *Coverage
	Findings   *Findings
	Status     *Status
	// Ztunnels is nil without mesh.ztunnel.
	Ztunnels *Ztunnels

	env       Env
	registry  *registry.Registry
	clusters  []*registry.Cluster
	files     *fileSource     // nil without mesh.files
	injection *webhook.Server // nil without mesh.injection
	global    *globalGroup
	failures  *failureSources
}

// Open creates a Controller. It contacts no API server before Run.
func (s *Settings) Open(env Env) (*Controller, error) {
	r := registry.New(s.Clusters(), s.registryKinds()...)
	r.Exempt(s.config.RootNamespace, s.config.Kuma.SystemNamespace())
	r.FeedNaming(env.Naming.Cluster)
	ps := newPublishers(s, env, r)
	c := &Controller{Publishers: ps, env: env, registry: r, global: openGlobal(s, env, ps)}

	for i, one := range s.config.Clusters {
		cluster, err := registry.NewCluster(r, one.Name, s.kubeconfigs[i], env.PodWatch, env.Logger)
		if err != nil {
			return nil, fmt.Errorf("mesh.clusters[%d]: %w", i, err)
		}
		c.clusters = append(c.clusters, cluster)
		limits.DeclareCapacity(env.Metrics, "registry_namespace_percent", cluster.QuotaUsage)
	}
	if len(s.config.Files) > 0 {
		c.files = newFileSource(s, env, r)
	}
	if s.injection != nil {
		hook := webhook.Env{Authority: env.Authority, Certificate: env.Certificate, Logger: env.Logger}
		var err error
		c.injection, err = s.injection.open(hook, env.PodWatch)
		if err != nil {
			return nil, err
		}
	}
	if s.config.Ztunnel != nil {
		c.Ztunnels = &Ztunnels{settings: s, env: env, registry: r, waitUntil: ps.startup.waitUntil}
	}

	c.failures = &failureSources{clusters: c.clusters, files: c.files, injection: c.injection, publishers: ps}
	c.Findings = newFindings(ps, c.files)
	c.Coverage = c.Findings.coverage
	c.Status = &Status{
		actorOf: env.ActorOf, publishers: ps, findings: c.Findings, failures: c.failures, global: c.global,
		ztunnels: c.Ztunnels,
	}
	for _, p := range ps.all() {
		p.services.usage.declare(env.Metrics)
	}
	c.Status.registerGauges(env.Metrics)
	return c, nil
}

// Run keeps everything up to date until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	ps := c.Publishers
	g, ctx := errgroup.WithContext(ctx)
	if c.env.GoodFile != "" {
		saved := newSavedObjects(c.registry, c.env.GoodFile, c.env.Logger)
		ps.startup.restored.Store(saved.restore())
		changes := c.registry.WatchKinds(c.registry.Persistent())
		g.Go(func() error { return saved.save(ctx, changes) })
	}
	if c.Ztunnels != nil {
		defer c.Ztunnels.close()
		changes := c.registry.WatchKinds([]*registry.Kind{registry.Services, registry.Namespaces})
		g.Go(func() error { return ps.followWaypoints(ctx, changes) })
		pods := c.registry.WatchKinds([]*registry.Kind{registry.Pods, registry.Namespaces, wds.Gateways})
		g.Go(func() error { return ps.followWaypointPods(ctx, pods) })
	}
	if len(c.global.group) > 0 {
		g.Go(func() error { return c.global.followDomains(ctx) })
		if c.env.GlobalFile != "" {
			g.Go(func() error { return c.global.save(ctx) })
		}
	}
	for _, cluster := range c.clusters {
		g.Go(func() error { return cluster.Run(ctx) })
	}
	if c.files != nil {
		g.Go(func() error { return c.files.run(ctx) })
	}
	if c.injection != nil {
		g.Go(func() error { return c.injection.Run(ctx) })
	}
	defer time.AfterFunc(time.Until(ps.startup.waitUntil), ps.stopWaiting).Stop()
	for _, p := range ps.all() {
		g.Go(func() error { return p.run(ctx) })
	}
	return g.Wait()
}

// Global returns the sources of the clusters that exchange global Services.
func (c *Controller) Global() global.Group { return c.global.group }

// Injection returns the injection webhook, or nil if it is not configured.
func (c *Controller) Injection() *webhook.Server { return c.injection }

// Traffic returns the admin service chancery.v1.Traffic. subscribe subscribes to a workload's policies as its agent
// would, and notices returns the policies that a pod's proxy does not enforce as written. Both are nil if policies are
// not configured.
func (c *Controller) Traffic(
	subscribe func(policy.Workload) meshsync.PolicySubscription,
	notices func(cluster, namespace, pod string) []enforcement.Notice,
) adminv1.TrafficServer {
	ps := c.Publishers
	t := &traffic{
		actorOf: c.env.ActorOf, trustDomains: c.env.trustDomains, publishers: ps, failures: c.failures,
		describers: map[*publisher]*callDescriber{},
	}
	for _, p := range ps.all() {
		findings := c.Findings
		if p != ps.meshWide { // only the objects of the client's own cluster can close its calls
			findings = newFindings(&Publishers{meshWide: p}, nil)
		}
		t.describers[p] = &callDescriber{
			settings: p.settings, objects: p.objects, publisher: p, findings: findings, publishers: ps,
			global: c.global, ztunnels: c.Ztunnels, pods: c.env.PodWatch, subscribe: subscribe, notices: notices,
		}
	}
	return t
}

// Surroundings returns what the registry knows for the statuses of policies. The caller adds the Pods.
func (c *Controller) Surroundings() policyserver.Surroundings {
	ps := c.Publishers
	s := policyserver.Surroundings{
		OptedIn: ps.meshWide.objects.optedIn, WaypointsOf: ps.waypointsOf,
		NonHTTPPorts: func(cluster, namespace, pod string) map[uint16]policy.Protocol {
			return nonHTTPPorts(c.registry, cluster, namespace, pod)
		},
		BackendsOf: func(cluster string, service registry.Name) []registry.Backend {
			return ps.of(cluster).objects.backendsOf(cluster, service)
		},
		Admit: func(o *registry.Object) []policy.Problem {
			return admissionWarnings(ps.of(o.Cluster).objects, ps.meshWide.closedBy(), o)
		},
	}
	if c.Ztunnels != nil {
		s.Ztunnel = c.Ztunnels.connected
	}
	return s
}
