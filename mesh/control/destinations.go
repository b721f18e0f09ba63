package control

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// This file derives the mesh table from the registry. Each round of that work is a pass. A pass collects the resources
// that have changed in a map by key, usually called next, in which nil removes a resource. It then publishes them
// together.

// ready reports whether every input has been read. Partial data would remove endpoints, or downgrade connections.
func (c *Controller) ready() bool {
	return c.registry.Synced() && c.env.Naming.Synced() && c.kumaReady() &&
		(c.env.Policies == nil || c.env.Policies.Known(c.cluster))
}

// After passBurst passes in quick succession, changes are collected for passInterval. Each pass wakes the subscribed
// agents and writes to them, which costs more than the changes in it.
const (
	passBurst    = 20
	passInterval = 50 * time.Millisecond
)

// publish runs a pass after each change, until ctx is canceled. The first pass derives all destinations, and so does
// the one after a change of the PeerAuthentications.
func (c *Controller) publish(ctx context.Context) error {
	all := true
	pace := rate.NewLimiter(rate.Every(passInterval), passBurst)
	var kuma <-chan struct{}
	if c.kumaWatch != nil {
		kuma = c.kumaWatch.Wake
	}
	for {
		var peers, domains <-chan struct{}
		if c.settings.config.Kuma.On() {
			domains = c.env.Authority.NextDocument()
		}
		if c.env.Policies != nil {
			peers = c.env.Policies.PeersChanged()
		}
		if c.ready() {
			c.persist(ctx, c.watch.Take(), all)
			all = false
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.watch.Wake:
		case <-kuma:
		case <-domains:
		case <-peers:
		}
		time.Sleep(pace.Reserve().Delay())
		select {
		case <-peers:
			all = true
		default:
		}
	}
}

// faultPause is the time between a failed pass and its next attempt.
const faultPause = 10 * time.Second

// persist repeats a pass until it succeeds or ctx is canceled. A fault must not end the server, and so issuance: every
// replica would meet it again at each start. Agents keep the last destinations meanwhile.
func (c *Controller) persist(ctx context.Context, changes registry.Changes, all bool) {
	for err := c.pass(changes, all); err != nil; err = c.pass(changes, true) {
		firstLine, _, _ := strings.Cut(err.Error(), "\n")
		if c.fault.Swap(new("cannot update the destinations: "+firstLine)) == nil {
			c.env.Logger.Error("internal error while updating the destinations; retrying. Please report this",
				"reason", err.Error())
		}
		if !clock.Sleep(ctx, faultPause) {
			return
		}
		changes.Add(c.watch.Take())
	}
	c.fault.Store(nil)
}

// pass publishes the destinations that changes affect, or all.
func (c *Controller) pass(changes registry.Changes, all bool) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v\n%s", p, debug.Stack())
		}
	}()
	c.markGlobal(changes)
	next := c.derive(changes, all)
	c.exchange(next)
	settings := c.proxySettings()
	settings.Networks = slices.Concat(c.settings.networks, c.derived.networks)
	next[mesh.SettingsKey] = &mesh.Resource{Settings: settings}
	c.publishKuma(changes, next)
	c.publishOutside(changes, all, next)
	return c.apply(next)
}

func (c *Controller) proxySettings() *mesh.Settings {
	s := &mesh.Settings{
		Passthrough: c.passthrough(), Egress: c.settings.entriesMayOpen() || c.settings.config.Kuma.On(),
	}
	if c.env.Policies != nil {
		tls := c.env.Policies.Mesh().TLS
		s.OnlyTLS13 = tls.Only13()
		if !s.OnlyTLS13 {
			s.CipherSuites = tls.CipherSuites
		}
	}
	return s
}

// derivation is what the destinations of Services depend on, besides their own objects.
type derivation struct {
	// Owned by publish.
	addresses addressOwners
	budgets   map[string]*budget // by namespace
	domains   []trust.Domain     // the trust domains of the pods' identities
	networks  []netip.Prefix     // see reserve

	usage  budgetUsage
	rules  atomic.Pointer[destinationrule.Index]
	found  sync.Map // the findings of each Service: []finding by registry.Name
	unsent sync.Map // a message by the name of each destination that closeEncoded replaced
}

func (c *Controller) indexRules(all []*registry.Object) *destinationrule.Index {
	return destinationrule.NewIndex(all, destinationrule.Config{
		RootNamespace: c.settings.config.RootNamespace, ClusterDomain: c.settings.config.ClusterDomain,
		Scope: c.scopeOf,
	})
}

// derive returns the destinations and pods that changes affect, or all. A removed one is nil.
func (c *Controller) derive(changes registry.Changes, all bool) map[string]*mesh.Resource {
	d := &c.derived
	dirty := changes.Services
	c.entries.update(c.registry, changes)
	d.addresses.markDependents(changes.Addresses, dirty)
	allPods := all // a change of the rules does not affect pods
	if oldRules := d.rules.Load(); oldRules == nil || changes.Has(destinationrule.Kind) {
		rules := c.indexRules(c.registry.List(destinationrule.Kind))
		d.rules.Store(rules)
		all = oldRules == nil || rules.Changed(oldRules, dirty) || all
	}
	if all {
		for _, o := range c.registry.List(registry.Services) {
			dirty[o.Name] = true
		}
		for namespace := range c.entries.objects {
			markReselected(namespace, nil, c.entries.space(namespace), dirty)
		}
	}
	byNamespace := map[string][]registry.Name{}
	for name := range dirty {
		byNamespace[name.Namespace] = append(byNamespace[name.Namespace], name)
	}
	next := map[string]*mesh.Resource{}
	for namespace, names := range byNamespace {
		c.deriveNamespace(namespace, names, next)
	}
	d.usage.measure(d.budgets, byNamespace)
	c.deriveWaypointPods(dirty, all, next)
	c.derivePods(changes.Addresses, allPods, next)
	c.deriveZones(changes, all, next)
	return next
}

// deriveNamespace adds some of a namespace's destinations to an update, and those whose allowance they change.
func (c *Controller) deriveNamespace(namespace string, dirty []registry.Name, next map[string]*mesh.Resource) {
	d := &c.derived
	if d.budgets[namespace] == nil {
		d.budgets = collect.Put(d.budgets, namespace, &budget{services: map[string]*account{}})
	}
	b := d.budgets[namespace]
	inputs := map[registry.Name]*input{}
	for _, name := range dirty {
		inputs[name] = c.inputOf(name)
		b.set(name.Name, c.accountOf(inputs[name]))
	}
	// The change may open or close other Services of the namespace, which are then rebuilt too.
	for _, service := range b.assign() {
		if name := (registry.Name{Namespace: namespace, Name: service}); inputs[name] == nil {
			inputs[name] = c.inputOf(name)
			fresh := c.accountOf(inputs[name])
			known := b.services[service]
			if fresh == nil || fresh.cost != known.cost || fresh.tcp != known.tcp {
				delete(inputs, name) // it has changed since it was charged; the next pass rebuilds it
			}
		}
	}
	for name, in := range inputs {
		d.addresses.forget(name)
		next[name.String()] = nil
		if len(in.instances) > 0 {
			next[name.String()] = &mesh.Resource{Destination: c.destination(in, b.services[name.Name])}
		}
		if len(in.found) > 0 {
			d.found.Store(name, in.found)
		} else {
			d.found.Delete(name)
		}
	}
	if len(b.services) == 0 {
		delete(d.budgets, namespace)
	}
}

// input is what one Service's destination is built from.
type input struct {
	name       registry.Name
	instances  []registry.Instance // empty if clients dial no address of it
	identities []string
	headless   bool
	found      []finding
}

func (c *Controller) inputOf(name registry.Name) *input {
	in := &input{name: name}
	in.instances, in.found = c.instancesOf(name)
	in.instances = slices.DeleteFunc(in.instances, func(i registry.Instance) bool { return i.External })
	in.headless = slices.ContainsFunc(in.instances, func(i registry.Instance) bool { return i.Headless })
	in.identities, _ = c.env.Naming.Source()(c.cluster, name.String())
	slices.Sort(in.identities)
	return in
}

// destination builds a Service's destination, as far as its account allows.
func (c *Controller) destination(in *input, a *account) *mesh.Destination {
	d := &mesh.Destination{
		Name: in.name.String(), Addresses: map[string][]netip.Addr{}, Headless: in.headless,
		Hosts: c.namesOf(in.name)[:3], // without the bare name, which is valid only in its namespace
	}
	isEntry := in.instances[0].Kind == registry.ServiceEntries
	if isEntry { // its author need not own the host, so it must not stand in for an ext_authz provider of that name
		d.Hosts = nil
	}
	if a.closed != "" {
		c.buildClosed(d, in, a.allowance)
		return d
	}
	d.Identities = in.identities
	c.addWaypoints(d, in.instances[0].Object)
	if !isEntry {
		var problems []destinationrule.Problem
		d.Rules, problems = c.derived.rules.Load().For(in.name, a.cost.ports)
		in.found = append(in.found, ruleFindings(problems)...)
	}
	c.addInstances(d, in, in.instances)
	limitHints(d, in, a.cost)
	c.reportUnnamed(d, in)
	return d
}

// reportUnnamed records a finding if a Service without a selector has an endpoint with a proxy, but gets no identity
// from it. Clients cannot verify such an endpoint, unless a rule lists the names or does not use mesh mTLS.
func (c *Controller) reportUnnamed(d *mesh.Destination, in *input) {
	needsNoNames := func(r mesh.Rule) bool {
		return len(r.TLS.SANs)+len(r.Ports) > 0 || (r.TLS.Mode != mesh.Auto && r.TLS.Mode != mesh.MeshMutual)
	}
	for _, i := range in.instances {
		if i.HasSelector() || slices.ContainsFunc(d.Rules, needsNoNames) {
			continue
		}
		for _, e := range i.Endpoints {
			labeled := proxyOf(e.Slice) == callpath.Envoy
			hasIdentity := len(d.Identities) > 0 && (labeled || e.Owner != nil || e.Listed != nil)
			if !e.Ready || hasIdentity {
				continue
			}
			holder, _ := c.derived.addresses.lookUp(i.Object, e.Address)
			ambient := holder != nil && proxyOf(holder) == callpath.Ztunnel && c.settings.config.Ztunnel != nil
			if ambient || labeled || (holder != nil && proxyOf(holder) == callpath.Envoy) {
				cause := fmt.Sprintf("no identity may serve it at its endpoint %s, which has a proxy", e.Address)
				f := findingOf(i.Object, cause,
					"clients cannot use mutual TLS; give the endpoint a targetRef with its pod's namespace and UID")
				f.warning = true
				f.harmful = true
				f.ambient = ambient
				in.found = append(in.found, f)
				return
			}
		}
	}
}

// addInstances adds the addresses, ports and endpoints of a Service's instances.
func (c *Controller) addInstances(d *mesh.Destination, in *input, instances []registry.Instance) {
	accounts := map[string]bool{} // NAMESPACE/sa/NAME, of those that have an identity of the service
	for _, id := range in.identities {
		if _, account, ok := strings.CutLast(id, "/ns/"); ok {
			accounts[account] = true
		}
	}
	index := map[uint16]int{}
	for _, instance := range instances {
		cluster := c.scopeOf(instance.Cluster)
		if instance.Kind == registry.ServiceEntries {
			c.addEntryAddresses(d, in, instance)
		} else if len(instance.Addresses) > 0 {
			d.Addresses[cluster] = append(d.Addresses[cluster], instance.Addresses...)
			d.Yields = append(d.Yields, c.lostAddresses(in, instance)...)
		}
		if !instance.Headless {
			d.NodeLocal = d.NodeLocal || instance.NodeLocal
			d.Sticky = d.Sticky || instance.Sticky
		}
		var local map[netip.Addr]bool
		if in.headless {
			instance.Endpoints, local = c.checkEndpoints(in, instance)
		}
		for _, p := range instance.Ports {
			i, ok := index[p.Number]
			if !ok {
				i = len(d.Ports)
				index[p.Number] = len(d.Ports)
				d.Ports = append(d.Ports, mesh.Port{Number: p.Number, Protocol: p.Protocol})
			}
			d.Ports[i].Endpoints = c.addEndpoints(d.Ports[i].Endpoints, instance, p, accounts, local)
		}
	}
	for i := range d.Ports {
		d.Ports[i].Endpoints = distinct(d.Ports[i].Endpoints)
	}
}

// scopeOf returns the cluster whose clients may use what a cluster has, or "" for all. Envoy clients use only their own
// cluster's endpoints.
func (c *Controller) scopeOf(cluster string) string {
	if cluster == registry.Files || len(c.settings.config.Clusters) == 1 {
		return ""
	}
	return cluster
}

// addEndpoints appends the endpoints of one port of a Service's instance, and decides which of them take mTLS. accounts
// has the NAMESPACE/sa/NAME of each identity of the Service. An endpoint with mTLS is left out until its identity is
// among them, because clients would reject it. local is nil unless the Service is headless, and then has the addresses
// that apply only in its namespace.
func (c *Controller) addEndpoints(
	all []mesh.Endpoint, in registry.Instance, p registry.ServicePort, accounts map[string]bool,
	local map[netip.Addr]bool,
) []mesh.Endpoint {
	hasIdentity := func(namespace, account string) bool { return accounts[namespace+"/sa/"+account] }
	all = slices.Grow(all, len(in.Endpoints))
	for _, e := range in.Endpoints {
		port := e.Port(p)
		// Without its pod, an endpoint would look like one that needs plaintext.
		if port == 0 || (e.Pod != "" && e.Owner == nil) {
			continue
		}
		if e.Owner == nil && e.Listed != nil && proxyOf(e.Listed) == callpath.Envoy { // else the slice's label decides
			e.Owner = e.Listed
		}
		source := cmp.Or(e.Owner, e.Slice)
		w := policy.Workload{Cluster: cmp.Or(c.cluster, in.Cluster), Namespace: source.Namespace, Labels: source.Labels}
		entry := e.Entry()
		mtls := w.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue
		if entry != nil {
			w.Labels = entry.Labels
			mtls = entry.Workload.Proxied
		}
		mtls = mtls && !c.disabled(w, port)
		if mtls && entry != nil && !hasIdentity(w.Namespace, entry.Workload.Account) {
			continue // secure naming does not list its identity yet
		}
		if mtls && e.Owner != nil {
			pod := e.Owner.Value.(*registry.Pod)
			mtls = pod.Capture.Has(port)
			if mtls && !hasIdentity(w.Namespace, pod.Account) {
				continue // secure naming does not list its identity yet
			}
		}
		endpoint := mesh.Endpoint{
			Address: e.Address.String(), Port: port, Cluster: c.scopeOf(in.Cluster), NotReady: !e.Ready, MTLS: mtls,
			Local: local[e.Address], Draining: e.Draining && local == nil, Node: nodeOf(in, e),
		}
		if e.Ready && !in.NodeLocal && local == nil { // kube-proxy ignores the hints in all other cases
			hints := e.Topology()
			endpoint.ForNodes = hints.ForNodes
			endpoint.ForZones = hints.ForZones
		}
		all = append(all, endpoint)
	}
	return all
}

// nodeOf returns the only node whose clients may use an endpoint, or "".
func nodeOf(in registry.Instance, e registry.Endpoint) string {
	if !in.NodeLocal || in.Headless {
		return ""
	}
	return cmp.Or(e.Topology().Node, "(none)") // kube-proxy takes an endpoint without a node for a remote one
}

// disabled reports whether a workload's port refuses mTLS.
func (c *Controller) disabled(w policy.Workload, port uint16) bool {
	if c.env.Policies == nil {
		return false
	}
	modes := c.env.Policies.Peer(w)
	mode, _ := modes.At(port)
	return mode == policy.Disable
}

// distinct sorts endpoints and drops repeated ones, which occur while one moves between slices. Of repeated ones, a
// ready one stays, or else one that is draining.
func distinct(all []mesh.Endpoint) []mesh.Endpoint {
	compare := func(x, y mesh.Endpoint) int {
		return cmp.Or(strings.Compare(x.Cluster, y.Cluster), strings.Compare(x.Address, y.Address),
			cmp.Compare(x.Port, y.Port))
	}
	rank := map[bool]int{true: 1}
	slices.SortStableFunc(all, func(x, y mesh.Endpoint) int {
		return cmp.Or(compare(x, y), rank[x.NotReady]-rank[y.NotReady], rank[y.Draining]-rank[x.Draining])
	})
	return slices.CompactFunc(all, func(x, y mesh.Endpoint) bool { return compare(x, y) == 0 })
}
