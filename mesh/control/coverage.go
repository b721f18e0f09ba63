package control

import (
	"fmt"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file finds the clients whose proxies do not enforce the mesh's outbound restrictions.

// ztunnels counts the open streams of each node's ztunnel.
type ztunnels struct {
	mu      sync.Mutex // guards streams
	streams map[[2]string]int
}

// connect records a stream until done is called.
func (z *ztunnels) connect(cluster, node string) (done func()) {
	add := func(n int) {
		z.mu.Lock()
		defer z.mu.Unlock()
		key := [2]string{cluster, node}
		z.streams = collect.Put(z.streams, key, z.streams[key]+n)
		if z.streams[key] == 0 {
			delete(z.streams, key)
		}
	}
	add(1)
	return func() { add(-1) }
}

// Ztunnel reports whether a cluster's ztunnels are served, and whether that of a node is connected. c may be nil.
func (c *Controller) Ztunnel(cluster, node string) (served, connected bool) {
	if c == nil || c.settings.config.Ztunnel == nil {
		return false, false
	}
	c.ztunnels.mu.Lock()
	defer c.ztunnels.mu.Unlock()
	return slices.Contains(c.registry.Clusters(), cluster), c.ztunnels.streams[[2]string{cluster, node}] > 0
}

// OptedIn reports whether a Namespace asks for proxies. c may be nil.
func (c *Controller) OptedIn(cluster, namespace string) bool {
	if c == nil {
		return false
	}
	o := c.registry.Get(namespaceKey(cluster, namespace))
	return o != nil && dataplane.OptedIn(o.Labels)
}

// client is a workload of the mesh, with its replicas.
type client struct {
	registry.Key
	replicas registry.Replicas
	labels   map[string]string
	enforcer dataplane.Enforcer
}

// clients returns the workloads that have a proxy, and the pods of the mesh that lack one unintentionally.
func (c *Controller) clients() (all []client) {
	meshed := map[scope]bool{}
	for o, replicas := range c.registry.AllReplicas() {
		pod := o.Value.(*registry.Pod)
		e := dataplane.OfPod(o.Labels, o.Annotations)
		switch {
		case e == dataplane.Waypoint:
			continue // it dials only its backends
		case e != dataplane.None:
			meshed[scope{o.Cluster, o.Namespace}] = true
		case o.Cluster == registry.Files || dataplane.OptedOut(dataplane.Pod{
			Namespace: o.Namespace, OwnerKind: pod.OwnerKind, Labels: o.Labels, HostNetwork: pod.HostNetwork,
		}):
			continue // a pod in a file need not declare its proxy
		}
		all = append(all, client{o.Key, replicas, o.Labels, e})
	}
	// A pod without a proxy counts only if its namespace has proxies or has opted in, or if the pod itself has.
	all = slices.DeleteFunc(all, func(w client) bool {
		space := scope{w.Cluster, w.Namespace}
		if _, known := meshed[space]; !known {
			meshed[space] = c.OptedIn(w.Cluster, w.Namespace)
		}
		return !meshed[space] && !dataplane.OptedIn(w.labels)
	})
	for _, o := range c.registry.List(registry.WorkloadEntries) {
		if e, ok := o.Value.(*registry.Entry); ok && e.Workload != nil && e.Workload.Proxied {
			all = append(all, client{o.Key, registry.Alone(o), e.Labels, dataplane.Machine})
		}
	}
	return all
}

// coverage describes the clients that do not enforce the configured outbound restrictions.
type coverage struct {
	// These are the clients that do not enforce mesh.passthrough: false, REGISTRY_ONLY and Kuma's permissions.
	passthrough, registryOnly, permissions enforcement.Shares
	// findings are the gaps of Kuma's objects and of DestinationRules. rules describes the latter with their pods.
	findings []finding
	rules    []string
	// plaintext describes the pairs of proxies in one cluster that cannot use mTLS with each other.
	plaintext []string
	// withoutAgents marks the namespaces that have proxies, of which an agent configures none.
	withoutAgents map[scope]bool
}

// covered returns the result of survey. It is cached until the registry, the rules or the entries change.
func (c *Controller) covered() *coverage {
	inputs := []any{c.registry.Version()}
	for _, v := range c.serving() {
		inputs = append(inputs, v.derived.rules.Load(), v.outside.Load())
	}
	return c.surveys.Of(inputs, c.survey)
}

// objectGaps returns the findings of the survey. It surveys no pods unless some object can have such a finding.
func (c *Controller) objectGaps() []finding {
	possible := c.settings.config.Kuma.Mode == kuma.Enforce
	for _, v := range c.serving() {
		for range v.derived.rules.Load().RequiringTLS() {
			possible = true
		}
	}
	if !possible {
		return nil
	}
	return c.covered().findings
}

// survey checks each configured outbound restriction against all clients.
func (c *Controller) survey() *coverage {
	out := new(coverage)
	clients := c.clients()
	// judge returns the selected clients that do not enforce a restriction. It leaves out those that do, because only
	// the replica that they are connected to has evidence of that. A nil selects means all clients.
	judge := func(r *enforcement.Restriction, cluster string, selects func(*client) bool) (all enforcement.Shares) {
		for i := range clients {
			w := &clients[i]
			v := r.Judge(w.enforcer, enforcement.Setup(0).With(enforcement.InCluster, w.Cluster == cluster), true)
			if v.Outcome != enforcement.Enforced && (selects == nil || selects(w)) {
				all.Add(v, w.replicas.Group())
			}
		}
		return all
	}
	warn := func(o *registry.Object, shares enforcement.Shares) {
		for _, gap := range shares.Where(enforcement.Verdict.Gap) {
			out.findings = append(out.findings, warningOf(o, gap.Warning(), "see docs/reference/enforcement.md"))
		}
	}
	if !c.settings.passthrough {
		out.passthrough = judge(enforcement.Passthrough, "", nil)
	} else if c.settings.config.EnforcesRegistryOnly() {
		out.registryOnly = judge(enforcement.RegistryOnly, "", func(w *client) bool {
			x := c.viewOf(w.Cluster).outside.Load()
			meshClient := mesh.Client{Cluster: w.Cluster, Namespace: w.Namespace, Labels: w.labels}
			return x != nil && x.whyNoPassthrough(meshClient) != ""
		})
	}
	if c.settings.config.Kuma.Mode == kuma.Enforce {
		for i, o := range c.registry.List(kuma.ExternalServices) {
			if i == 0 {
				out.permissions = judge(enforcement.ExternalPermissions, "", nil)
			}
			warn(o, out.permissions)
		}
	}
	byClients := map[string]enforcement.Shares{} // by the clients that a rule selects, which most rules share
	for _, v := range c.serving() {
		for o, rule := range v.derived.rules.Load().RequiringTLS() {
			key := fmt.Sprintf("%q %q %q", o.Cluster, rule.Namespaces, rule.Labels)
			shares, known := byClients[key]
			if !known {
				shares = judge(enforcement.DestinationTLS, o.Cluster, func(w *client) bool {
					return (o.Cluster == registry.Files || o.Cluster == w.Cluster) &&
						(len(rule.Namespaces) == 0 || slices.Contains(rule.Namespaces, w.Namespace)) &&
						(&policy.Target{Labels: rule.Labels}).Selects(w.labels)
				}).Where(enforcement.Verdict.Gap)
				byClients[key] = shares
			}
			warn(o, shares)
			if len(shares) > 0 {
				out.rules = append(out.rules, fmt.Sprintf("DestinationRule %s is %s", o.Name, shares))
			}
		}
	}
	out.rules = collect.Distinct(out.rules)
	out.plaintext = plaintextPairs(clients)
	out.withoutAgents = withoutAgents(clients, c.settings.config.RootNamespace)
	return out
}

// plaintextPairs describes each pair of kinds of proxies in one cluster that cannot use mTLS with each other.
func plaintextPairs(clients []client) (all []string) {
	kinds := collect.Set(clients, func(w client) dataplane.Enforcer { return w.enforcer })
	delete(kinds, dataplane.None)
	if len(kinds) < 2 {
		return nil
	}
	groups := map[string]map[dataplane.Enforcer]dataplane.Group{}
	for _, w := range clients {
		if byKind := groups[w.Cluster]; w.enforcer != dataplane.None {
			groups[w.Cluster] = collect.Put(byKind, w.enforcer, byKind[w.enforcer].Plus(w.replicas.Group()))
		}
	}
	for _, byKind := range groups {
		for i, x := range enforcement.Enforcers {
			for _, y := range enforcement.Enforcers[i+1:] {
				if byKind[x].Workloads == 0 || byKind[y].Workloads == 0 {
					continue
				}
				there := enforcement.MTLSTo(y).On(x, 0)
				back := enforcement.MTLSTo(x).On(y, 0)
				// istiod has its own ways to connect its proxies with ztunnel.
				if there.Outcome == enforcement.NotEnforced && back.Outcome == enforcement.NotEnforced {
					all = append(all, fmt.Sprintf("between %s and %s, %s",
						enforcement.Count(x, byKind[x]), enforcement.Count(y, byKind[y]), there.Note))
				}
			}
		}
	}
	slices.Sort(all)
	return all
}

// describe returns a line for each share of the settings that passes a test.
func (v *coverage) describe(test func(enforcement.Verdict) bool) (all []string) {
	for _, s := range v.passthrough.Where(test) {
		all = append(all, enforcement.Plain(enforcement.Passthrough.Name)+" is "+s.String())
	}
	for _, s := range v.registryOnly.Where(test) {
		all = append(all, enforcement.RegistryOnly.Name+" is "+s.String())
	}
	for _, s := range v.permissions.Where(test) {
		all = append(all, enforcement.ExternalPermissions.Name+" are "+s.String())
	}
	return all
}

// warnings returns the lines for the mesh's status, except those about single objects.
func (v *coverage) warnings() []string {
	return append(v.describe(func(enforcement.Verdict) bool { return true }), v.plaintext...)
}

// Gaps describes the outbound restrictions that some clients do not enforce, and the proxies that send each other
// plaintext. c may be nil.
func (c *Controller) Gaps() (unenforced, plaintext []string) {
	if c == nil {
		return nil, nil
	}
	v := c.covered()
	unenforced = append(v.describe(enforcement.Verdict.Gap), v.rules...)
	if c.settings.config.Kuma.Mode == kuma.Enforce && c.anyPassthrough() {
		unenforced = slices.Insert(unenforced, 0, kuma.PassthroughGap)
	}
	return unenforced, slices.Clone(v.plaintext)
}
