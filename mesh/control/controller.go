package control

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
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
	Policies *percluster.Views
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

// Controller keeps the registry and the destinations up to date. It is nil if the mesh is not configured.
type Controller struct {
	env      Env
	settings *Settings
	registry *registry.Registry
	watch    *registry.Watch
	clusters []*registry.Cluster
	wds      *wds.Server // may be nil
	scopes   wds.Scopes  // set with wds

	injection *webhook.Server // may be nil

	files       *policyserver.Watcher         // may be nil
	fileObjects map[string][]*registry.Object // by path; owned by followFiles
	fileInputs  sync.Map                      // the pods and Services of each path, as a *policyserver.CheckInput
	duplicates  atomic.Pointer[[]string]      // describes the objects that the files define more than once

	// If several clusters are watched, each has a view: a Controller that sees only that cluster's objects and those of
	// the files. Of its fields, a view uses env, settings, registry, watch and those from here on. The top-level
	// Controller, which Open returns, sees all objects. With views, it serves the agents that are in no watched
	// cluster.
	views []*Controller
	top   *Controller // the top-level Controller, which may be this one
	// cluster is the one whose proxies get this Controller's destinations. It is empty if those of several clusters do,
	// or if none is watched.
	cluster   string
	kumaWatch *registry.Watch // a view's watch of all clusters' objects; nil unless Kuma's objects are read
	restored  atomic.Bool     // GoodFile was loaded
	waitUntil time.Time       // when the wait for clusters that have not synced ends

	fault   atomic.Pointer[string] // the error of the last pass of publish, or nil
	derived derivation
	entries entryIndex
	kuma    kumaState
	outside atomic.Pointer[outside]
	global  globalState
	table   table

	ztunnels ztunnels
	surveys  enforcement.Memo[*coverage] // caches the result of survey
}

// Open creates a Controller. It contacts no API server before Run.
func (s *Settings) Open(env Env) (*Controller, error) {
	if s == nil {
		return nil, nil
	}
	c := &Controller{env: env, settings: s, fileObjects: map[string][]*registry.Object{}}
	kinds := []*registry.Kind{destinationrule.Kind}
	if s.config.Ztunnel != nil {
		kinds = append(kinds, wds.Gateways)
	}
	if s.config.EnforcesRegistryOnly() {
		kinds = append(kinds, registry.Sidecars)
	}
	c.registry = registry.New(s.Clusters(), append(kinds, s.kumaKinds()...)...)
	c.registry.Exempt(s.config.RootNamespace, s.config.Kuma.SystemNamespace())
	c.registry.FeedNaming(env.Naming.Cluster)
	c.watch = c.registry.Watch()
	c.derived.addresses = newAddressOwners(c.registry)
	c.openViews()
	c.openGlobal()
	for i, one := range s.config.Clusters {
		cluster, err := registry.NewCluster(c.registry, one.Name, s.kubeconfigs[i], env.PodWatch, env.Logger)
		if err != nil {
			return nil, fmt.Errorf("mesh.clusters[%d]: %w", i, err)
		}
		c.clusters = append(c.clusters, cluster)
		limits.DeclareCapacity(env.Metrics, "registry_namespace_percent", cluster.QuotaUsage)
	}
	if len(s.config.Files) > 0 {
		c.files = policyserver.NewWatcher(policyserver.FilesConfig{
			Paths: s.config.Files, Take: c.takeFile, Gone: c.dropFile, Logger: env.Logger,
		})
	}
	var err error
	hook := webhook.Env{Authority: env.Authority, Certificate: env.Certificate, Logger: env.Logger}
	c.injection, err = s.injection.open(hook, env.PodWatch)
	if err != nil {
		return nil, err
	}
	for _, v := range c.deriving() {
		v.derived.usage.declare(env.Metrics)
	}
	c.registerGauges()
	return c, nil
}

func (c *Controller) registerGauges() {
	gauge := func(name, help string, count func() int) {
		opts := prometheus.GaugeOpts{Name: name, Help: help}
		c.env.Metrics.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 { return float64(count()) }))
	}
	gauge("chancery_mesh_invalid_objects",
		"Objects of the service registry that are invalid, over a limit or in conflict.",
		func() int { return len(c.faulty()) })
	gauge("chancery_mesh_failing",
		"Failures of the service registry's sources and of the injection webhook, as in `chancery mesh status`.",
		func() int { return len(c.failures(0)) })
	gauge("chancery_mesh_peers_unreachable",
		"Clusters of other CAs in `mesh.global` whose changes do not reach this replica.",
		func() int { return len(c.unreachablePeers(0)) })
}

// Resources returns what agents follow, or nil if the mesh is not configured.
func (c *Controller) Resources() *notify.Table[[]byte] {
	if c == nil {
		return nil
	}
	return &c.table.encoded
}

// NamingChanged has the destinations of some services derived again, because their identities have changed. Call it
// without services once naming has synced.
func (c *Controller) NamingChanged(services ...string) {
	if c == nil {
		return
	}
	names := collect.Map(services, nameOf)
	for _, v := range c.deriving() {
		v.watch.Touch(names...)
	}
}

// Run keeps everything up to date until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	if c == nil {
		return nil
	}
	if c.wds != nil {
		defer c.wds.Close()
	}
	g, ctx := errgroup.WithContext(ctx)
	if c.env.GoodFile != "" {
		c.restore()
		changes := c.registry.WatchKinds(c.registry.Persistent())
		g.Go(func() error { return c.save(ctx, changes) })
	}
	if c.settings.config.Ztunnel != nil {
		changes := c.registry.WatchKinds([]*registry.Kind{registry.Services, registry.Namespaces})
		g.Go(func() error { return c.followWaypoints(ctx, changes) })
		pods := c.registry.WatchKinds([]*registry.Kind{registry.Pods, registry.Namespaces, wds.Gateways})
		g.Go(func() error { return c.followWaypointPods(ctx, pods) })
	}
	if len(c.global.group) > 0 {
		g.Go(func() error { return c.followDomains(ctx) })
		if c.env.GlobalFile != "" {
			g.Go(func() error { return c.saveGlobal(ctx) })
		}
	}
	for _, cluster := range c.clusters {
		g.Go(func() error { return cluster.Run(ctx) })
	}
	if c.files != nil {
		g.Go(func() error { return c.files.Watch(ctx, c.filesChanged) })
	}
	g.Go(func() error { return c.injection.Run(ctx) })
	defer time.AfterFunc(time.Until(c.waitUntil), c.stopWaiting).Stop()
	for _, v := range c.deriving() {
		g.Go(func() error { return v.publish(ctx) })
	}
	return g.Wait()
}

// takeFile records the objects of a file. After an error, the file's previous objects stay.
func (c *Controller) takeFile(path string, data []byte) error {
	all, err := c.readFile(path, data)
	if err == nil {
		c.fileObjects[path] = all
	}
	return err
}

// dropFile forgets the objects of a file.
func (c *Controller) dropFile(path string) {
	delete(c.fileObjects, path)
	c.fileInputs.Delete(path)
}

// filesChanged passes the objects of all files to the registry.
func (c *Controller) filesChanged() {
	var all []*registry.Object
	for _, path := range slices.Sorted(maps.Keys(c.fileObjects)) {
		all = append(all, c.fileObjects[path]...)
	}
	c.duplicates.Store(new(c.registry.ReplaceFiles(all)))
}

// failures lists the sources that have not synced, or have failed for at least minAge.
func (c *Controller) failures(minAge time.Duration) (all []string) {
	for _, cluster := range c.clusters {
		all = append(all, cluster.Failures(minAge)...)
	}
	if c.files != nil {
		all = append(all, c.files.Failures(minAge)...)
	}
	if err := c.injection.Failure(minAge); err != nil {
		all = append(all, err.Error())
	}
	for _, v := range c.deriving() {
		if fault := v.fault.Load(); fault != nil {
			all = append(all, *fault)
		}
	}
	if duplicates := c.duplicates.Load(); duplicates != nil {
		all = append(all, *duplicates...)
	}
	return all
}
