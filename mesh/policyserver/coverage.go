package policyserver

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file finds the enforcer of each policy on each workload that it selects. The enforcer is the kind of proxy that
// the workload has, if any. A verdict says what that proxy does with the policy, according to the table in package
// enforcement, which has a row for each kind of restriction. A gap is a verdict that the policy is not enforced or
// closes traffic. Alike pods are judged together, as a cohort.

// Surroundings is what the rest of a server knows about pods and their proxies.
type Surroundings struct {
	// Pods has the watched clusters.
	Pods map[string]*podwatch.Watch
	// Ztunnel reports whether a cluster's ztunnels are served, and whether that of a node is connected.
	Ztunnel func(cluster, node string) (served, connected bool)
	// OptedIn reports whether a Namespace is known to ask for proxies.
	OptedIn func(cluster, namespace string) bool
	// OpaquePorts returns a pod's ports that carry no plain HTTP, and whether they may carry HTTPS. It may be nil.
	OpaquePorts func(cluster, namespace, pod string) map[uint16]bool
	// WaypointsOf returns the Gateways in its namespace that a Service uses.
	WaypointsOf func(cluster string, service registry.Name) []string
	// BackendsOf returns the pods and ports behind a Service, or behind all of its namespace if the name is empty.
	BackendsOf func(cluster string, service registry.Name) []registry.Backend
	// Admit returns the warnings for a valid object of the service registry. It may be nil.
	Admit func(*registry.Object) []policy.Problem
}

// Observe makes statuses say which proxies enforce each policy. Call it before the watches run. d may be nil.
func (d *Controller) Observe(s Surroundings) {
	if d == nil {
		return
	}
	d.mesh.proxies = s
	for _, w := range s.Pods {
		w.Need(podwatch.Needs{Mesh: true})
	}
}

// located is an object, as the workloads of one cluster see it.
type located struct {
	cluster string
	policy.Ref
}

// coverage holds the verdicts on one object in one cluster.
type coverage struct {
	shares enforcement.Shares
	// outside are the pods in namespaces outside the mesh. They count as gaps only if no pod of their cluster has a
	// proxy. The object need not select that pod, whose namespace may override it.
	outside enforcement.Shares
	inMesh  bool   // some pod of the cluster has a proxy
	held    int    // counts the workloads whose proxies are known to have the object
	field   string // the object's first field that ztunnel cannot see
	parts   []cohortVerdict
}

// cohortVerdict is the verdict on an object for one cohort.
type cohortVerdict struct {
	enforcement.Verdict
	outside bool // see coverage
	of      *members
}

// members are the workloads of a cohort.
type members struct {
	cohort
	dataplane.Group
	pods []*podwatch.Pod // empty for a workload that is no watched pod, which is then the only example
}

type podName struct{ cluster, namespace, name string }

// survey is the coverage of all objects at one time.
type survey struct {
	*Controller
	objects map[located]*coverage
	// envoys has the workloads whose Envoy gets its filters from an agent of this replica, and whether it has
	// acknowledged the latest.
	envoys               map[podName]bool
	meshed               map[[2]string]bool // some pod has a proxy; by cluster and namespace
	proxied              map[string]bool    // the clusters in which some workload has a proxy
	withIstio, withAgent map[[2]string]bool // see leftToIstio
	// required has the authentications of each of Linkerd's authorizations.
	required map[policy.Ref][]policy.Ref
	bypasses sync.Map // the results of bypassed
}

// cohort is the pods on which every policy has the same outcome.
type cohort struct {
	*podwatch.Template // nil for a workload that is no watched pod
	cluster            string
	enforcer           dataplane.Enforcer
	// connected is set if an agent of this replica serves the pods' Envoys. seen is set if their proxies are known to
	// get their policies from this replica; for an Envoy, it must have acknowledged the latest.
	connected, seen bool
	setup           enforcement.Setup
}

// surveyed returns a cached survey.
func (d *Controller) surveyed() *survey { return d.mesh.surveys.Get(d.survey) }

// survey judges every object on every workload: on the watched pods, by cohort, and on the other workloads that agents
// report.
func (d *Controller) survey() *survey {
	s := &survey{
		Controller: d, objects: map[located]*coverage{}, envoys: map[podName]bool{},
		meshed: map[[2]string]bool{}, proxied: map[string]bool{}, required: d.intake.required(),
		withIstio: map[[2]string]bool{}, withAgent: map[[2]string]bool{},
	}
	if n, _ := d.intake.Counted(); n == 0 && d.env.Linkerd == nil && !d.hasIgnored() {
		return s
	}
	unwatched := map[podName]meshsync.PolicyReport{}
	for _, r := range d.reports() {
		if r.Consumers > 0 && r.Set != nil {
			name := podName{r.Workload.Cluster, r.Workload.Namespace, r.Workload.Name}
			s.envoys[name] = s.envoys[name] || (r.Acknowledged >= r.Set.Generation && r.Failure == "")
			if !d.watches(name) {
				unwatched[name] = r
			}
		}
	}
	groups := map[cohort]*members{}
	for cluster, watch := range d.mesh.proxies.Pods {
		for _, p := range watch.All() {
			if len(p.Addresses) == 0 { // nothing can reach it, and a CNI plugin may yet give it a proxy
				continue
			}
			c := s.cohortOf(cluster, p)
			g := groups[c]
			if g == nil {
				g = &members{cohort: c}
				groups[c] = g
				s.recordEnvoy(c)
				if c.enforcer != dataplane.None {
					s.meshed[[2]string{cluster, p.Namespace}] = true
				}
			}
			g.Group = g.With(p.Namespace, p.Name)
			g.pods = append(g.pods, p)
			delete(unwatched, podName{cluster, p.Namespace, p.Name}) // it may have come meanwhile
		}
	}
	for c, g := range groups {
		set := s.setOf(c.cluster, g.pods[0])
		s.count(g, set)
		if c.enforcer == dataplane.Waypoint && set != nil {
			s.countAtWaypointsZtunnel(g, set)
			s.countBehindWaypoint(g, set)
		}
	}
	for name, r := range unwatched {
		c := cohort{cluster: name.cluster, enforcer: dataplane.OwnEnvoy, connected: true, seen: s.envoys[name]}
		if name.cluster == csr.MachineCluster || strings.HasPrefix(name.name, "machine:") {
			c.enforcer = dataplane.Machine
		}
		s.count(&members{cohort: c, Group: dataplane.One(r.Workload.String())}, r.Set)
	}
	s.countWithoutWaypoint()
	for at, o := range s.objects {
		o.inMesh = s.proxied[at.cluster]
		for _, share := range o.outside {
			share.Expected = o.inMesh
			o.shares.Add(share.Verdict, share.Group)
		}
	}
	return s
}

// watches reports whether a workload is a watched pod that has an address.
func (d *Controller) watches(name podName) bool {
	watch := d.mesh.proxies.Pods[name.cluster]
	if watch == nil {
		return false
	}
	p := watch.Get(name.namespace, name.name)
	return p != nil && len(p.Addresses) > 0
}

// cohortOf returns the cohort of a pod.
func (s *survey) cohortOf(cluster string, p *podwatch.Pod) cohort {
	c := cohort{Template: p.Template, cluster: cluster, enforcer: dataplane.OfPod(p.Labels, p.Annotations)}
	c.setup = c.setup.With(enforcement.ServesZtunnel, c.enforcer == dataplane.Waypoint)
	switch acknowledged, connected := s.envoys[podName{cluster, p.Namespace, p.Name}]; {
	case connected:
		c.connected = true
		c.seen = acknowledged
		if !c.enforcer.HasAgent() && c.enforcer != dataplane.Waypoint {
			c.enforcer = dataplane.OwnEnvoy
		}
	case c.enforcer == dataplane.Ztunnel:
		var served bool
		served, c.seen = s.mesh.proxies.Ztunnel(cluster, p.Node)
		c.setup = c.setup.With(enforcement.ServesZtunnel, served)
	case c.enforcer == dataplane.Linkerd:
		_, c.seen = s.pods.Details(cluster, pods.Key{Namespace: p.Namespace, Name: p.Name})
		c.setup = c.setup.With(enforcement.ServesLinkerd, s.env.Proxies.Name == cluster)
	}
	return c
}

// setOf returns a pod's policies, or nil while they are unknown.
func (s *survey) setOf(cluster string, p *podwatch.Pod) *policy.Set {
	details, _ := s.pods.Details(cluster, pods.Key{Namespace: p.Namespace, Name: p.Name})
	return s.views.Preview(policy.Workload{
		Cluster: cluster, Namespace: p.Namespace, ServiceAccount: p.Account, Labels: p.Labels, Pod: details,
		Name: p.Name,
	})
}

// count adds the verdicts on a cohort's set, which may be nil, to the coverage of each of its objects.
func (s *survey) count(m *members, set *policy.Set) {
	c := m.cohort
	if c.enforcer != dataplane.None {
		s.proxied[c.cluster] = true
	}
	for u := range s.judge(c, set) {
		o := s.coverageOf(c.cluster, u.Ref)
		o.field = cmp.Or(o.field, u.field)
		o.parts = append(o.parts, cohortVerdict{u.Verdict, u.outside, m})
		if c.seen && u.Holds() {
			o.held += m.Workloads
		}
		if u.outside {
			o.outside.Add(u.Verdict, m.Group)
		} else {
			o.shares.Add(u.Verdict, m.Group)
		}
	}
}

func (s *survey) coverageOf(cluster string, ref policy.Ref) *coverage {
	at := located{cluster, ref}
	if s.objects[at] == nil {
		s.objects[at] = new(coverage)
	}
	return s.objects[at]
}

const excludedPorts = "chancery.dev/exclude-inbound-ports"

// use is an object in a workload's set, with the verdict on it.
type use struct {
	policy.Ref
	row *enforcement.Restriction // its kind of restriction in the table of enforcement
	// harmless marks an object that restricts nothing itself, or that another finding covers.
	harmless bool
	field    string // its first field that ztunnel cannot see
	// authorization is the object, if it is of that kind.
	authorization *policy.Authorization
	targets       []policy.TargetRef

	enforcement.Verdict
	outside bool // see coverage
}

// judge yields the verdict on each object of a cohort's set, which may be nil.
//
// A gap is an object that is not enforced, or that closes its workloads. The first row that applies says how it counts:
//
//	Case                                                          Gap
//	the table expects it, or the object is harmless               Expected
//	the pod has a proxy, or the object selects particular pods    unexpected
//	the pod has opted out                                         Expected
//	the object is mesh-wide, and the pod is outside the mesh      outside; see coverage
//	otherwise                                                     unexpected
func (s *survey) judge(c cohort, set *policy.Set) iter.Seq[use] {
	return func(yield func(use) bool) {
		edge := s.edgeOf(c, set)
		unproxied := c.enforcer == dataplane.None
		for _, u := range usesOf(set, c.enforcer == dataplane.Ztunnel, s.required) {
			source, selects := s.intake.locate(c.cluster, u.Ref)
			builtIn := u.Kind == policy.KindDefault
			ofOtherCluster := source == "" && !builtIn
			if ofOtherCluster && unproxied && !u.harmless {
				continue // it was not written for this pod
			}
			inCluster := builtIn || source == sourceOf(c.cluster)
			u.Verdict = c.tableVerdict(u, inCluster)
			u.Verdict = edge.judge(u)
			if c.enforcer == dataplane.Waypoint && !s.judgeAtWaypoint(c, &u, set) {
				continue
			}
			if unproxied && !selects && !u.Expected {
				meshWide := builtIn || u.Ref.Namespace == s.mesh.root
				u.Expected = c.optedOut()
				u.outside = !u.Expected && meshWide && !s.belongsToMesh(c)
			}
			isGap := u.Outcome == enforcement.NotEnforced || u.Outcome == enforcement.Closes
			u.Expected = u.Expected && isGap // it tells only gaps apart
			if !yield(u) {
				return
			}
		}
	}
}

// tableVerdict returns what the table of enforcement says about an object on the cohort's proxies.
func (c cohort) tableVerdict(u use, inCluster bool) enforcement.Verdict {
	setup := c.setup.With(enforcement.InCluster, inCluster)
	v := u.row.Judge(c.enforcer, setup, c.seen)
	v.Expected = v.Expected || u.harmless
	if v.Outcome == enforcement.Enforced && c.enforcer == dataplane.Injected && c.Annotations[excludedPorts] != "" {
		v.Reason = "except on its excluded ports"
	}
	return v
}

// optedOut reports whether the cohort's pods are meant to have no proxy.
func (c cohort) optedOut() bool {
	return dataplane.OptedOut(dataplane.Pod{
		Namespace: c.Namespace, OwnerKind: c.OwnerKind, Labels: c.Labels, HostNetwork: c.HostNetwork,
	})
}

// belongsToMesh reports whether a cohort's pods or their Namespace ask for proxies, or a pod of that namespace has one.
func (s *survey) belongsToMesh(c cohort) bool {
	return dataplane.OptedIn(c.Labels) || s.meshed[[2]string{c.cluster, c.Namespace}] ||
		s.mesh.proxies.OptedIn(c.cluster, c.Namespace)
}

// usesOf returns each object of a set once, with its row of the table.
func usesOf(set *policy.Set, ztunnel bool, required map[policy.Ref][]policy.Ref) (all []use) {
	if set == nil {
		return nil
	}
	seen := map[policy.Ref]bool{}
	add := func(u use) {
		if !seen[u.Ref] {
			seen[u.Ref] = true
			all = append(all, u)
		}
	}
	for _, a := range set.Authorizations {
		add(useOf(a, ztunnel))
	}
	for _, r := range set.Requests {
		add(use{Ref: r.Ref, row: enforcement.Tokens, targets: r.Target.Refs})
	}
	for _, mode := range set.Peer.Ports {
		if mode == policy.Strict && set.Peer.PortsFrom != nil {
			add(use{Ref: *set.Peer.PortsFrom, row: enforcement.Strict})
		}
	}
	if from := set.Peer.From; from != nil {
		add(use{Ref: *from, row: enforcement.Strict, harmless: set.Peer.Mode != policy.Strict})
	}
	if from := set.Peer.PortsFrom; from != nil {
		add(use{Ref: *from, row: enforcement.Strict, harmless: true})
	}
	for _, p := range set.Ports {
		if p.Ref != policy.Default("all-unauthenticated") && p.Ref != policy.Default("audit") {
			add(use{Ref: p.Ref, row: enforcement.LinkerdPorts})
		}
		row := enforcement.LinkerdPorts
		grants := slices.Clip(p.Grants)
		if ztunnel && closedByRoutes(set, &p) {
			row = enforcement.LinkerdRoutes
		}
		for _, route := range p.Routes {
			grants = append(grants, route.Grants...)
			if route.Ref.Kind != policy.KindDefault {
				add(use{Ref: route.Ref, row: row, harmless: row == enforcement.LinkerdPorts})
			}
		}
		for _, g := range grants {
			if g.Ref.Kind != policy.KindDefault && !seen[g.Ref] {
				for _, ref := range append(slices.Clip(required[g.Ref]), g.Ref) {
					add(use{Ref: ref, row: row, harmless: true})
				}
			}
		}
	}
	return all
}

// useOf finds the row of an authorization. Only ztunnel tells the rows of ALLOW and DENY apart.
func useOf(a *policy.Authorization, ztunnel bool) use {
	u := use{Ref: a.Ref, row: enforcement.Authorization, harmless: a.Ref.Name == enforcement.RevokedPolicy, authorization: a}
	u.targets = a.Target.Refs
	switch {
	case a.Broken != "": // it denies, whatever its action
	case a.DryRun:
		u.row = enforcement.DryRun
	case a.Action == policy.Audit:
		u.row = enforcement.Audit
	case a.Action == policy.Custom:
		u.row = enforcement.Custom
	case ztunnel:
		if unseen := policy.Inexpressible(a, policy.Ztunnel); len(unseen) > 0 {
			u.row = enforcement.HTTPDeny
			u.field = unseen[0].Field
			if a.Action == policy.Allow {
				u.row = enforcement.HTTPAllow
			}
		}
	}
	return u
}

// closedByRoutes reports whether a port has routes, and ztunnel would refuse even a client that is granted everything.
func closedByRoutes(set *policy.Set, p *policy.PortPolicy) bool {
	if !slices.ContainsFunc(p.Routes, func(r *policy.Route) bool { return r.Ref.Kind != policy.KindDefault }) {
		return false
	}
	open := *p
	open.Grants = []*policy.Grant{{Ref: p.Ref, Clients: policy.ClientsAll}}
	e, err := policy.NewEffective(&policy.Set{
		Workload: set.Workload, Mesh: set.Mesh, Peer: policy.PeerModes{Mode: policy.Permissive},
		Ports: []policy.PortPolicy{open},
	})
	if err != nil {
		return true // ztunnel is then sent a denial
	}
	denials, _ := e.For(policy.Ztunnel)
	return len(denials) > 0
}

// locate returns the source from which a cluster's workloads have an object, or "" if only another cluster has it. It
// also reports whether the object selects particular workloads.
func (in *Intake) locate(cluster string, ref policy.Ref) (source string, selects bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, source := range []string{sourceOf(cluster), sourceFiles} {
		if k := in.objects[source][ref]; k != nil {
			return source, len(k.latest.Target.Labels)+len(k.latest.Target.Refs) > 0 || ref.Group != ""
		}
	}
	return "", false
}

// Notifier returns a function that lists the policies of a pod that its proxy, if it has one, does not enforce as
// written. d may be nil.
func (d *Controller) Notifier() func(cluster, namespace, pod string) []enforcement.Notice {
	return func(cluster, namespace, pod string) []enforcement.Notice {
		return d.notifier()(cluster, namespace, pod)
	}
}

// notifier returns the same function as Notifier, but one that uses a single survey and caches the notices of each
// cohort. That function is not safe for concurrent use.
func (d *Controller) notifier() func(cluster, namespace, pod string) []enforcement.Notice {
	surveyed := sync.OnceValue(d.surveyed)
	known := map[cohort][]enforcement.Notice{}
	return func(cluster, namespace, name string) []enforcement.Notice {
		if d == nil || d.mesh.proxies.Pods[cluster] == nil {
			return nil
		}
		p := d.mesh.proxies.Pods[cluster].Get(namespace, name)
		if p == nil || len(p.Addresses) == 0 {
			return nil
		}
		s := surveyed()
		c := s.cohortOf(cluster, p)
		if _, ok := known[c]; !ok {
			known[c] = s.notices(c, s.setOf(cluster, p))
		}
		return known[c]
	}
}

// notices returns the restrictions of a set that a cohort's proxies do not enforce as written.
func (s *survey) notices(c cohort, set *policy.Set) (all []enforcement.Notice) {
	for u := range s.judge(c, set) {
		if u.outside {
			u.Expected = s.proxied[c.cluster]
		}
		asWritten := u.Outcome == enforcement.Enforced || u.Outcome == enforcement.Unconfirmed
		if !asWritten && !u.harmless && !u.row.Advisory && len(all) < maxNamed {
			all = append(all, enforcement.Notice{Policy: describeRef(u.Ref), Verdict: u.Verdict})
		}
	}
	return all
}

func describeRef(ref policy.Ref) string {
	if ref.Kind == policy.KindDefault {
		return fmt.Sprintf("Linkerd's default policy %s", ref.Name)
	}
	return ref.String()
}
