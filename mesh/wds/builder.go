package wds

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file builds a view: the resources that the ztunnels of one cluster are sent. One goroutine for each view takes
// the registry's changes, rebuilds the affected resources into a batch, and publishes the batch to the table that the
// streams read. doc.go describes what a view contains.

// builder keeps the view of one cluster's ztunnels up to date. Other goroutines use only table, missing and warnings.
type builder struct {
	*Config
	cluster string
	table   notify.Table[*Resource] // the published resources, by keyOf
	missing missingClusters

	gateways
	domain   string // the trust domain that the resources were built with
	batch    batch
	policies policies
	// built has what was derived from each Service, and from each of copyNames.
	built map[registry.Name]*service
	// dependents are the Services whose resources depend on a waypoint's Service.
	dependents  map[registry.Name]bool
	memberships map[registry.Key]map[registry.Name]membership // by pod, then by Service
	pods        map[registry.Key]bool                         // the pods that have a resource
	claims      claims
	entries     entries
	shares      map[string]map[string]*Resource // all resources of each namespace, published or not
	quota       quota.Quota[string]             // what the shares cost, by namespace
	warnings    warnings
	gatewayKeys []string // the keys of the network gateways' resources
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
	return &builder{
		Config: c, cluster: cluster, batch: batch{}, built: map[registry.Name]*service{},
		dependents: map[registry.Name]bool{}, memberships: map[registry.Key]map[registry.Name]membership{},
		pods: map[registry.Key]bool{}, shares: map[string]map[string]*Resource{},
		quota:    quota.Quota[string]{Limit: namespaceLimit},
		claims:   claims{map[netip.Addr][]claim{}, map[registry.Key][]claim{}},
		warnings: warnings{found: map[registry.Key][]warning{}},
	}
}

// home returns the cluster that objects belong to: files are part of every cluster.
func (b *builder) home(cluster string) string {
	if cluster == registry.Files {
		return b.cluster
	}
	return cluster
}

func (b *builder) local(cluster string) bool     { return b.home(cluster) == b.cluster }
func (b *builder) network(cluster string) string { return b.Networks[b.home(cluster)] }

// visible reports whether the view may use the objects of a cluster.
func (b *builder) visible(cluster string) bool { return b.local(cluster) || !b.SingleCluster }

// reachable reports whether clients can dial the pods of a cluster.
func (b *builder) reachable(cluster string) bool {
	return b.visible(cluster) && b.network(cluster) == b.network(b.cluster)
}

// clusterObject returns a Namespace or Node of a cluster or of the files, or nil.
func (b *builder) clusterObject(cluster string, kind *registry.Kind, name string) *registry.Object {
	key := registry.Key{Cluster: b.home(cluster), Kind: kind, Name: registry.Name{Name: name}}
	if o := b.Registry.Get(key); o != nil {
		return o
	}
	key.Cluster = registry.Files
	return b.Registry.Get(key)
}

// namespace returns the Namespace object of o's namespace, or nil.
func (b *builder) namespace(o *registry.Object) *registry.Object {
	return b.clusterObject(o.Cluster, registry.Namespaces, o.Namespace)
}

// pollInterval is how often a view looks for changes that nothing signals, such as the end of WaitUntil.
const pollInterval = time.Second

// run keeps the view up to date until ctx is canceled.
func (b *builder) run(ctx context.Context) {
	watch := b.Registry.Watch()
	b.policies = policies{
		ctx: ctx, follow: b.Subscribe, perPod: b.PerPod, logger: b.Logger, wake: func() { watch.Touch() }, batch: &b.batch,
		cluster: b.cluster, groups: map[string]*group{}, ofPod: map[registry.Key]*group{}, users: map[string]int{},
	}
	if !b.awaitPolicies(ctx) {
		return
	}
	published := false
	// ztunnels reject each other until all replicas have switched the trust domain, so that must not wait for a poll.
	loop := task.Loop{Every: pollInterval, Delayed: true, Wake: watch.Wake, Changed: task.Signals{b.DomainChanged}}
	loop.Run(ctx, task.Do(func() {
		unsynced := b.Registry.Unsynced()
		if slices.ContainsFunc(unsynced, b.local) || b.waitsForClusters(unsynced) {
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
	if b.Subscribe == nil {
		return true
	}
	probe := b.Subscribe(policy.Workload{Cluster: b.cluster, Namespace: "default"})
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
	b.applyQuotas()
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
	domain := b.TrustDomain()
	all := domain != b.domain
	b.domain = domain
	if all || b.gateways.affected(c) {
		all = b.resolveGateways() || all
	}
	if all {
		b.gatewayKeys = b.batch.replace(b.gatewayKeys, b.buildNetworkGateways())
		for _, o := range b.Registry.List(registry.Services) {
			c.Objects[o.Key] = true
			c.Services[o.Name] = true
		}
		for _, o := range b.Registry.List(registry.Pods) {
			c.Objects[o.Key] = true
		}
	}
	pods := b.affected(c)
	if addresses := b.updateClaims(c.Services, pods); all || b.entries.affected(c, addresses) {
		b.updateEntries(c.Services, pods)
	}
	for name := range c.Services {
		b.updateService(name, pods)
	}
	defer b.policies.update(pods)()
	for key := range pods {
		if r := b.buildPod(key); r != nil {
			b.batch.put(r)
			b.pods[key] = true
		} else if b.pods[key] {
			b.batch.remove(prefixes[AddressType] + PodUID(key.Cluster, key.Name))
			delete(b.pods, key)
		}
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
		for _, o := range b.Registry.List(registry.Services) {
			if namespaces[o.Namespace] {
				c.Services[o.Name] = true
			}
		}
	}
	if len(namespaces)+len(nodes) > 0 {
		for key := range b.pods {
			o := b.Registry.Get(key)
			if o != nil && (namespaces[key.Namespace] || nodes[o.Value.(*registry.Pod).Node]) {
				pods[key] = true
			}
		}
	}
	for name := range b.dependents {
		if slices.ContainsFunc(b.built[name].depends, func(n registry.Name) bool { return c.Services[n] }) {
			c.Services[name] = true
		}
	}
	return pods
}

// updateService rebuilds a Service and its copies, and adds the pods whose membership has changed to dirty.
func (b *builder) updateService(name registry.Name, dirty map[registry.Key]bool) {
	defer b.warnings.finish(registry.Key{Kind: registry.Services, Name: name})
	next, resources := b.buildService(name)
	next = b.setService(name, next, resources, dirty)
	for i, name := range copyNames(name) {
		copied, resources := b.buildCopy(name, next.copies[i])
		b.setService(name, copied, resources, dirty)
		next.copies[i] = nil
	}
}

// setService replaces what was built from a Service with next and its resources, or removes it if next is nil. It adds
// the pods whose membership has changed to dirty. It returns next, or an empty service for nil.
func (b *builder) setService(
	name registry.Name, next *service, resources []*Resource, dirty map[registry.Key]bool,
) *service {
	before := b.built[name]
	if before == nil {
		before = &service{}
	}
	delete(b.dependents, name)
	b.built[name] = next
	if next == nil {
		delete(b.built, name)
		next = &service{}
	} else if next.depends != nil {
		b.dependents[name] = true
	}
	next.keys = b.batch.replace(before.keys, resources)
	for pod := range before.members {
		if _, stays := next.members[pod]; !stays {
			collect.DeleteFrom(b.memberships, pod, name)
			dirty[pod] = true
		}
	}
	for pod, m := range next.members {
		if old, existed := before.members[pod]; !existed || !old.equal(m) {
			b.memberships[pod] = collect.Put(b.memberships[pod], name, m)
			dirty[pod] = true
		}
	}
	return next
}
