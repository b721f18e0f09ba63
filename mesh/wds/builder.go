package wds

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file builds a view: the resources that the ztunnels of one cluster are sent. One goroutine for each view takes
// the registry's changes, rebuilds the affected resources into a batch, and publishes the batch to the table that the
// streams read. doc.go describes what a view contains.

// builder keeps the view of one cluster's ztunnels up to date. Other goroutines use only table, missing and warnings,
// and read the quotas' usage.
type builder struct {
	table    notify.Table[*Resource] // the published resources, by keyOf
	missing  missingClusters
	warnings *warnings

	scope       *clusterScope
	batch       batch
	policies    policies
	gateways    *gatewayIndex
	gatewayKeys []string // the keys of the network gateways' resources
	claims      *claims
	entries     *entryBuilder
	services    *serviceBuilder
	pods        *podBuilder
	quotas      *namespaceQuotas
}

// batch collects changes, which readers see all at once.
type batch map[string]*Resource // nil for a removal

func (b batch) put(r *Resource)   { b[keyOf(r)] = r }
func (b batch) remove(key string) { b[key] = nil }

// replace removes the resources with the given keys and adds others, whose keys it returns.
func (b batch) replace(before []string, resources []*Resource) (keys []string) {
	for _, key := range before {
		b.remove(key)
	}
	for _, r := range resources {
		b.put(r)
		keys = append(keys, keyOf(r))
	}
	return keys
}

func newBuilder(c *Config, cluster string) *builder {
	scope := &clusterScope{config: c, cluster: cluster}
	w := &warnings{found: map[registry.Key][]warning{}}
	b := &builder{scope: scope, warnings: w, batch: batch{}, gateways: &gatewayIndex{scope: scope, warnings: w}}
	waypoints := &waypointRouter{scope: scope, gateways: b.gateways, warnings: w}
	b.claims = &claims{scope: scope, warnings: w, on: map[netip.Addr][]claim{}, by: map[registry.Key][]claim{}}
	b.entries = &entryBuilder{scope: scope, waypoints: waypoints, claims: b.claims, warnings: w}
	b.services = &serviceBuilder{
		scope: scope, gateways: b.gateways, waypoints: waypoints, claims: b.claims, warnings: w,
		built: map[registry.Name]*service{}, dependents: map[registry.Name]bool{},
		memberships: map[registry.Key]map[registry.Name]membership{},
	}
	b.pods = &podBuilder{
		scope: scope, gateways: b.gateways, waypoints: waypoints, claims: b.claims, policies: &b.policies, warnings: w,
		built: map[registry.Key]bool{},
	}
	b.quotas = &namespaceQuotas{
		scope: scope, warnings: w, isService: b.services.has,
		shares: map[string]map[string]*Resource{}, quota: quota.Quota[string]{Limit: namespaceLimit},
	}
	return b
}

// pollInterval is how often a view looks for changes that nothing signals, such as the end of WaitUntil.
const pollInterval = time.Second

// run keeps the view up to date until ctx is canceled.
func (b *builder) run(ctx context.Context) {
	config := b.scope.config
	watch := config.Registry.Watch()
	b.policies = policies{
		ctx: ctx, follow: config.Subscribe, perPod: config.PerPod, logger: config.Logger,
		wake: func() { watch.Touch() }, batch: &b.batch, cluster: b.scope.cluster,
		groups: map[string]*group{}, ofPod: map[registry.Key]*group{}, users: map[string]int{},
	}
	if !b.awaitPolicies(ctx) {
		return
	}
	published := false
	// ztunnels reject each other until all replicas have switched the trust domain, so that must not wait for a poll.
	loop := task.Loop{Every: pollInterval, Delayed: true, Wake: watch.Wake, Changed: task.Signals{config.DomainChanged}}
	loop.Run(ctx, task.Do(func() {
		unsynced := config.Registry.Unsynced()
		if slices.ContainsFunc(unsynced, b.scope.local) || b.scope.waitsForClusters(unsynced) {
			return
		}
		b.update(watch.Take())
		// A pod is left out until its policies are known, and a client that reconnects drops the pods that the table
		// lacks. So the first version waits for the policies of all pods.
		published = published || b.policies.unknown == 0
		if published {
			b.publish()
			b.missing.set(unsynced)
		}
	}))
}

// awaitPolicies waits until the cluster's policies are synced, which it learns by subscribing for a dummy workload. It
// returns false if ctx is canceled first.
func (b *builder) awaitPolicies(ctx context.Context) bool {
	if b.scope.config.Subscribe == nil {
		return true
	}
	probe := b.scope.config.Subscribe(policy.Workload{Cluster: b.scope.cluster, Namespace: "default"})
	defer probe.Close()
	for {
		set, _, changed := probe.Set()
		if set != nil || !clock.Await(ctx, changed) {
			return set != nil
		}
	}
}

// publish applies the batch to the table, without the entries that would change nothing, and starts a new batch.
func (b *builder) publish() {
	b.quotas.apply(b.batch)
	var removed []string
	for key, r := range b.batch {
		before, had := b.table.Get(key)
		if r == nil && had {
			removed = append(removed, key)
		}
		if r == nil || (had && before.Version == r.Version) {
			delete(b.batch, key)
		}
	}
	b.table.Apply(b.batch, removed)
	b.batch = batch{}
}

// update rebuilds what the changes may affect. A change of the trust domain or of the gateways rebuilds everything.
// Each step adds to c.Services and pods, for the later steps to rebuild.
func (b *builder) update(c registry.Changes) {
	domain := b.scope.config.TrustDomain()
	all := domain != b.scope.domain
	b.scope.domain = domain
	if all || b.gateways.current.affected(c) {
		all = b.gateways.resolve() || all
	}
	if all {
		b.gatewayKeys = b.batch.replace(b.gatewayKeys, b.gateways.buildNetworkGateways())
		for _, o := range b.scope.config.Registry.List(registry.Services) {
			c.Objects[o.Key] = true
			c.Services[o.Name] = true
		}
		for _, o := range b.scope.config.Registry.List(registry.Pods) {
			c.Objects[o.Key] = true
		}
	}
	pods := b.affected(c)
	if addresses := b.claims.update(c.Services, pods); all || b.entries.affected(c, addresses) {
		b.entries.update(b.batch, c.Services, pods)
	}
	for name := range c.Services {
		b.services.update(b.batch, name, pods)
	}
	defer b.policies.update(pods)()
	for key := range pods {
		b.pods.update(b.batch, key, b.services.memberships[key])
	}
}

// affected returns the pods to rebuild, and adds to c.Services the Services that are affected indirectly, through their
// namespace or their waypoint.
func (b *builder) affected(c registry.Changes) (pods map[registry.Key]bool) {
	pods = map[registry.Key]bool{}
	namespaces := map[string]bool{}
	nodes := map[string]bool{}
	for key := range c.Objects {
		switch key.Kind {
		case registry.Pods:
			pods[key] = true
		case registry.Namespaces:
			namespaces[key.Name.Name] = true
		case registry.Nodes:
			nodes[key.Name.Name] = true
		}
	}
	if len(namespaces) > 0 { // a Service that is not in the view may have become GLOBAL
		for _, o := range b.scope.config.Registry.List(registry.Services) {
			if namespaces[o.Namespace] {
				c.Services[o.Name] = true
			}
		}
	}
	if len(namespaces)+len(nodes) > 0 {
		for key := range b.pods.built {
			o := b.scope.config.Registry.Get(key)
			if o != nil && (namespaces[key.Namespace] || nodes[o.Value.(*registry.Pod).Node]) {
				pods[key] = true
			}
		}
	}
	b.services.markDependents(c.Services)
	return pods
}
