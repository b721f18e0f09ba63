package policyserver

import (
	"cmp"
	"iter"
	"sync"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/trust"
)

// surveyInput is what a survey reads.
type surveyInput struct {
	proxies        Surroundings
	attachers      *percluster.Attachers
	intake         *Intake
	pods           *podSource
	domain         trust.Domain
	root           string // the root namespace
	linkerdCluster string // the cluster whose Linkerd proxies are served, if any
}

// survey is the coverage of all objects at one time.
type survey struct {
	surveyInput
	objects map[objectInCluster]*objectCoverage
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

// objectInCluster is an object, as the workloads of one cluster see it.
type objectInCluster struct {
	cluster string
	policy.Ref
}

// objectCoverage holds the verdicts on one object in one cluster.
type objectCoverage struct {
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
	outside bool // see objectCoverage
	of      *cohortMembers
}

// cohortMembers are the workloads of a cohort.
type cohortMembers struct {
	cohort
	dataplane.Group
	pods []*podwatch.Pod // empty for a workload that is no watched pod, which is then the only example
}

type podName struct{ cluster, namespace, name string }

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

// watches reports whether a workload is a watched pod that has an address.
func (s *survey) watches(name podName) bool {
	watch := s.proxies.Pods[name.cluster]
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
		served, c.seen = s.proxies.Ztunnel(cluster, p.Node)
		c.setup = c.setup.With(enforcement.ServesZtunnel, served)
	case c.enforcer == dataplane.Linkerd:
		_, c.seen = s.pods.details(cluster, p.Namespace, p.Name)
		c.setup = c.setup.With(enforcement.ServesLinkerd, s.linkerdCluster == cluster)
	}
	return c
}

// setOf returns a pod's policies, or nil while they are unknown.
func (s *survey) setOf(cluster string, p *podwatch.Pod) *policy.Set {
	details, _ := s.pods.details(cluster, p.Namespace, p.Name)
	return s.attachers.Preview(policy.Workload{
		Cluster: cluster, Namespace: p.Namespace, ServiceAccount: p.Account, Labels: p.Labels, Pod: details,
		Name: p.Name,
	})
}

// count adds the verdicts on a cohort's set, which may be nil, to the coverage of each of its objects.
func (s *survey) count(m *cohortMembers, set *policy.Set) {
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

func (s *survey) coverageOf(cluster string, ref policy.Ref) *objectCoverage {
	at := objectInCluster{cluster, ref}
	if s.objects[at] == nil {
		s.objects[at] = new(objectCoverage)
	}
	return s.objects[at]
}

const excludedPorts = "chancery.dev/exclude-inbound-ports"

// judge yields the verdict on each object of a cohort's set, which may be nil.
//
// A gap is an object that is not enforced, or that closes its workloads. The first row that applies says how it counts:
//
//	Case                                                          Gap
//	the table expects it, or the object is harmless               Expected
//	the pod has a proxy, or the object selects particular pods    unexpected
//	the pod has opted out                                         Expected
//	the object is mesh-wide, and the pod is outside the mesh      outside; see objectCoverage
//	otherwise                                                     unexpected
func (s *survey) judge(c cohort, set *policy.Set) iter.Seq[policyUse] {
	return func(yield func(policyUse) bool) {
		var edge *edgeProxy
		if set != nil && c.enforcer.HasAgent() {
			edge = newEdgeProxy(c.cluster, set, s.proxies.NonHTTPPorts)
		}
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
			if edge != nil && !u.row.Advisory && !u.Gap() {
				u.Verdict = edge.correct(u.Verdict, u.row, u.authorization)
			}
			if c.enforcer == dataplane.Waypoint && !s.judgeAtWaypoint(c, &u, set) {
				continue
			}
			if unproxied && !selects && !u.Expected {
				meshWide := builtIn || u.Ref.Namespace == s.root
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
func (c cohort) tableVerdict(u policyUse, inCluster bool) enforcement.Verdict {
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
		s.proxies.OptedIn(c.cluster, c.Namespace)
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

// leftToIstio reports whether a namespace's objects reach Istio's sidecars, and no Envoy that an agent configures.
// istiod then enforces them.
func (s *survey) leftToIstio(cluster, namespace string) bool {
	at := [2]string{cluster, namespace}
	return s.withIstio[at] && !s.withAgent[at]
}

// recordEnvoy records a pod's proxy for leftToIstio. The root namespace's objects reach the whole cluster, so each pod
// counts for that namespace too.
func (s *survey) recordEnvoy(c cohort) {
	for _, at := range [][2]string{{c.cluster, c.Namespace}, {c.cluster, s.root}} {
		s.withIstio[at] = s.withIstio[at] || c.enforcer == dataplane.Istio
		s.withAgent[at] = s.withAgent[at] || c.enforcer.HasAgent()
	}
}
