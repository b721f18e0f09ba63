package policyserver

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Coverage finds the enforcer of each policy on each workload that it selects. The enforcer is the kind of proxy that
// the workload has, if any. A verdict says what that proxy does with the policy, according to the table in package
// enforcement, which has a row for each kind of restriction. A gap is a verdict that the policy is not enforced or
// closes traffic. Alike pods are judged together, as a cohort.
type Coverage struct {
	input      surveyInput
	reports    *AgentReports
	ignored    ignoredKinds
	hasLinkerd bool // the config has the group `linkerd`
	surveys    enforcement.Memo[*survey]
}

// Surroundings is what the rest of a server knows about pods and their proxies. Any function may be nil.
type Surroundings struct {
	// Pods has the watched clusters.
	Pods map[string]*podwatch.Watch
	// Ztunnel reports whether a cluster's ztunnels are served, and whether that of a node is connected.
	Ztunnel func(cluster, node string) (served, connected bool)
	// OptedIn reports whether a Namespace is known to ask for proxies.
	OptedIn func(cluster, namespace string) bool
	// NonHTTPPorts returns a pod's ports that carry no plain HTTP: as TLS if they may carry HTTPS, else as opaque.
	NonHTTPPorts func(cluster, namespace, pod string) map[uint16]policy.Protocol
	// WaypointsOf returns the Gateways in its namespace that a Service uses.
	WaypointsOf func(cluster string, service registry.Name) []string
	// BackendsOf returns the pods and ports behind a Service, or behind all of its namespace if the name is empty.
	BackendsOf func(cluster string, service registry.Name) []registry.Backend
	// Admit returns the warnings for a valid object of the service registry.
	Admit func(*registry.Object) []policy.Problem
}

// Observe makes statuses say which proxies enforce each policy. Call it before the watches run.
func (c *Coverage) Observe(s Surroundings) {
	if s.Ztunnel == nil {
		s.Ztunnel = func(string, string) (served, connected bool) { return false, false }
	}
	if s.OptedIn == nil {
		s.OptedIn = func(string, string) bool { return false }
	}
	if s.WaypointsOf == nil {
		s.WaypointsOf = func(string, registry.Name) []string { return nil }
	}
	if s.BackendsOf == nil {
		s.BackendsOf = func(string, registry.Name) []registry.Backend { return nil }
	}
	c.input.proxies = s
	for _, w := range s.Pods {
		w.Need(podwatch.Needs{Mesh: true})
	}
}

// current returns a cached survey.
func (c *Coverage) current() *survey { return c.surveys.Get(c.survey) }

// survey judges every object on every workload: on the watched pods, by cohort, and on the other workloads that agents
// report.
func (c *Coverage) survey() *survey {
	s := &survey{
		surveyInput: c.input, objects: map[objectInCluster]*objectCoverage{}, envoys: map[podName]bool{},
		meshed: map[[2]string]bool{}, proxied: map[string]bool{}, required: c.input.intake.required(),
		withIstio: map[[2]string]bool{}, withAgent: map[[2]string]bool{},
	}
	if n, _ := s.intake.Counted(); n == 0 && !c.hasLinkerd && !c.ignored.any() {
		return s
	}
	unwatched := map[podName]meshsync.PolicyReport{}
	for _, r := range c.reports.all() {
		if r.Consumers > 0 && r.Set != nil {
			name := podName{r.Workload.Cluster, r.Workload.Namespace, r.Workload.Name}
			s.envoys[name] = s.envoys[name] || (r.Acknowledged >= r.Set.Generation && r.Failure == "")
			if !s.watches(name) {
				unwatched[name] = r
			}
		}
	}
	groups := map[cohort]*cohortMembers{}
	for cluster, watch := range s.proxies.Pods {
		for _, p := range watch.All() {
			if len(p.Addresses) == 0 { // nothing can reach it, and a CNI plugin may yet give it a proxy
				continue
			}
			alike := s.cohortOf(cluster, p)
			g := groups[alike]
			if g == nil {
				g = &cohortMembers{cohort: alike}
				groups[alike] = g
				s.recordEnvoy(alike)
				if alike.enforcer != dataplane.None {
					s.meshed[[2]string{cluster, p.Namespace}] = true
				}
			}
			g.Group = g.With(p.Namespace, p.Name)
			g.pods = append(g.pods, p)
			delete(unwatched, podName{cluster, p.Namespace, p.Name}) // it may have come meanwhile
		}
	}
	for alike, g := range groups {
		set := s.setOf(alike.cluster, g.pods[0])
		s.count(g, set)
		if alike.enforcer == dataplane.Waypoint && set != nil {
			s.countAtWaypointsZtunnel(g, set)
			s.countBehindWaypoint(g, set)
		}
	}
	for name, r := range unwatched {
		alike := cohort{cluster: name.cluster, enforcer: dataplane.OwnEnvoy, connected: true, seen: s.envoys[name]}
		if name.cluster == csr.MachineCluster || strings.HasPrefix(name.name, "machine:") {
			alike.enforcer = dataplane.Machine
		}
		s.count(&cohortMembers{cohort: alike, Group: dataplane.One(r.Workload.String())}, r.Set)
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

// leftToIstio reports whether istiod enforces a namespace's objects, according to the current survey.
func (c *Coverage) leftToIstio(cluster, namespace string) bool {
	return c.current().leftToIstio(cluster, namespace)
}

// Notifier returns a function that lists the policies of a pod that its proxy, if it has one, does not enforce as
// written.
func (c *Coverage) Notifier() func(cluster, namespace, pod string) []enforcement.Notice {
	return func(cluster, namespace, pod string) []enforcement.Notice {
		return c.notifier()(cluster, namespace, pod)
	}
}

// notifier returns the same function as Notifier, but one that uses a single survey and caches the notices of each
// cohort. That function is not safe for concurrent use.
func (c *Coverage) notifier() func(cluster, namespace, pod string) []enforcement.Notice {
	surveyed := sync.OnceValue(c.current)
	known := map[cohort][]enforcement.Notice{}
	return func(cluster, namespace, name string) []enforcement.Notice {
		if c.input.proxies.Pods[cluster] == nil {
			return nil
		}
		p := c.input.proxies.Pods[cluster].Get(namespace, name)
		if p == nil || len(p.Addresses) == 0 {
			return nil
		}
		s := surveyed()
		alike := s.cohortOf(cluster, p)
		if _, ok := known[alike]; !ok {
			known[alike] = s.notices(alike, s.setOf(cluster, p))
		}
		return known[alike]
	}
}

// Gaps describes the policies that some pods' proxies do not enforce, and those for which they close traffic. Both
// lists are sorted.
func (c *Coverage) Gaps() (open, closed []string) {
	for at, o := range c.current().objects {
		for _, gap := range o.shares.Where(enforcement.Verdict.Gap) {
			name := describeRef(at.Ref)
			if len(c.input.proxies.Pods) > 1 {
				name += " in cluster " + at.cluster
			}
			if gap.Open() {
				open = append(open, name+" is "+gap.String())
			} else {
				closed = append(closed, name+" "+gap.String())
			}
		}
	}
	slices.Sort(open)
	slices.Sort(closed)
	return open, closed
}

func describeRef(ref policy.Ref) string {
	if ref.Kind == policy.KindDefault {
		return fmt.Sprintf("Linkerd's default policy %s", ref.Name)
	}
	return ref.String()
}
