package policyserver

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/witness"
)

// This file finds the policies that only a waypoint enforces, and that clients can avoid. That is so if the target has
// no waypoint, if its pods also admit other clients than the waypoint, or if the waypoint relays to the pods'
// addresses.

// judgeAtWaypoint corrects the verdict on an object that targets Services, since a waypoint gets those for its whole
// namespace. It reports false if the object is only for other waypoints.
func (s *survey) judgeAtWaypoint(c cohort, u *policyUse, set *policy.Set) (concerns bool) {
	for _, r := range u.targets {
		service := registry.Name{Namespace: c.Namespace}
		if r.Kind == "Service" {
			service = registry.Name{Namespace: u.Ref.Namespace, Name: r.Name}
		}
		names := s.proxies.WaypointsOf(c.cluster, service)
		if r.Kind == "ServiceEntry" || (r.Kind == "Service" && len(names) == 0) {
			u.Outcome = enforcement.NotEnforced
			u.Reason = r.Name + " is not a Service with a cluster IP and the label istio.io/use-waypoint"
			return true
		}
		if r.Kind == "Service" && !slices.Contains(names, c.Labels[gateway.NameLabel]) {
			continue
		}
		concerns = true
		switch name := s.bypassed(c, service); {
		case u.row.Advisory: // it keeps nobody out anyway
		case name != "":
			u.Outcome = enforcement.NotEnforced
			u.Reason = "clients can avoid the waypoint by dialing the pods of the Service " + name +
				"; apply the DENY policy that `chancery proxy waypoint` prints"
		case r.Kind != "Service" && s.bypassed(c, podsOf(c)) != "":
			u.Outcome = enforcement.NotEnforced
			u.Reason = "pods that use the waypoint admit other clients too; apply the DENY policy that " +
				"`chancery proxy waypoint` prints"
		case r.Kind == "Service" && !u.harmless && s.relaysPast(c, service, u, set):
			u.Outcome = enforcement.NotEnforced
			u.Reason = "clients can avoid it by dialing the pods of the Service " + r.Name +
				" through the waypoint, where only the Gateway's policies apply; attach it to the Gateway"
		}
	}
	return concerns || len(u.targets) == 0
}

// podsOf returns the name that stands for the pods that use a waypoint.
func podsOf(waypoint cohort) registry.Name {
	return registry.Name{Namespace: waypoint.Namespace, Name: mesh.PodsPrefix + waypoint.Labels[gateway.NameLabel]}
}

// relaysPast reports whether a waypoint lets callers reach the addresses of a Service's pods despite an object for that
// Service. An ALLOW policy of the Gateway also applies to the Service, so it admits nobody whom another one keeps out.
func (s *survey) relaysPast(waypoint cohort, service registry.Name, u *policyUse, set *policy.Set) bool {
	if u.authorization == nil {
		return false // a RequestAuthentication alone keeps nobody out
	}
	// For a pod's address, only the Gateway's policies apply. restricts says that they include an ALLOW policy, and
	// admits that such a policy has rules.
	var restricts, admits bool
	for _, a := range set.ForService(waypoint.Namespace + "/" + mesh.AnyPod).Authorizations {
		restricts = restricts || allows(a)
		admits = admits || (allows(a) && len(a.Rules) > 0)
	}
	if restricts && (!admits || allows(u.authorization)) {
		return false
	}
	relayed := map[*podwatch.Template]bool{}
	for _, p := range s.backendsOf(waypoint, podsOf(waypoint)) {
		relayed[p.Template] = true
	}
	for _, p := range s.backendsOf(waypoint, service) {
		if relayed[p.Template] {
			return true
		}
	}
	return false
}

// allows reports whether a policy is an enforced ALLOW policy.
func allows(a *policy.Authorization) bool { return a.Action == policy.Allow && !a.DryRun }

// bypassed returns a Service of a waypoint whose pods admit other clients too, or "". A service without a name stands
// for all Services of its namespace.
func (s *survey) bypassed(waypoint cohort, service registry.Name) (name string) {
	key := [2]any{waypoint, service}
	if known, ok := s.bypasses.Load(key); ok {
		return known.(string)
	}
	defer func() { s.bypasses.Store(key, name) }()
	for b, p := range s.backendsOf(waypoint, service) {
		// The service account of a canary waypoint has its Gateway's name.
		accounts := append([]string{waypoint.Account}, s.proxies.WaypointsOf(waypoint.cluster, b.Service)...)
		if s.admitsOthers(waypoint.cluster, p, b.Port, accounts) {
			return b.Service.Name
		}
	}
	return ""
}

// backendsOf yields the backends of a waypoint's Services. One pod stands for all that have its template.
func (s *survey) backendsOf(waypoint cohort, services ...registry.Name) iter.Seq2[registry.Backend, *podwatch.Pod] {
	return func(yield func(registry.Backend, *podwatch.Pod) bool) {
		seen := map[[3]any]bool{}
		var all []registry.Backend
		for _, service := range services {
			all = append(all, s.proxies.BackendsOf(waypoint.cluster, service)...)
		}
		for _, b := range all {
			p := s.proxies.Pods[waypoint.cluster].Get(b.Service.Namespace, b.Pod)
			if p == nil || seen[[3]any{p.Template, b.Service, b.Port}] {
				continue
			}
			seen[[3]any{p.Template, b.Service, b.Port}] = true
			names := s.proxies.WaypointsOf(waypoint.cluster, b.Service)
			if slices.Contains(names, waypoint.Labels[gateway.NameLabel]) && !yield(b, p) {
				return
			}
		}
	}
}

// admitsOthers reports whether a pod's port admits a client other than some service accounts of its namespace.
func (s *survey) admitsOthers(cluster string, p *podwatch.Pod, port uint16, accounts []string) bool {
	enforcer := s.cohortOf(cluster, p).enforcer
	set := s.setOf(cluster, p)
	if enforcer == dataplane.None || set == nil {
		return enforcer == dataplane.None
	}
	e, err := policy.NewEffective(set)
	if err != nil {
		return false // its proxy is sent a denial
	}
	q := policy.Query{Capability: policy.Ztunnel, Destination: netip.AddrPortFrom(netip.IPv4Unspecified(), port)}
	for _, id := range witness.Peers(s.domain, nil, set) {
		namespace, account, _ := id.Workload()
		isWaypoint := namespace == p.Namespace && slices.Contains(accounts, account)
		q.Peer.ID = id
		if !isWaypoint && e.Decide(q).Outcome == policy.Allowed {
			return true
		}
	}
	return false
}

// countAtWaypointsZtunnel counts the policies that select a waypoint's pods, which its Envoy does not get.
func (s *survey) countAtWaypointsZtunnel(m *cohortMembers, set *policy.Set) {
	w := set.Workload
	w.Gateway = new(policy.Gateway) // package wds also subscribes with an empty Gateway for ztunnel
	served, seen := s.proxies.Ztunnel(m.cluster, m.pods[0].Node)
	for _, a := range cmp.Or(s.attachers.Preview(w), new(policy.Set)).Authorizations {
		if len(a.Target.Labels) > 0 {
			v := useOf(a, true).row.Judge(dataplane.Ztunnel, m.setup.With(enforcement.ServesZtunnel, served), seen)
			s.coverageOf(m.cluster, a.Ref).shares.Add(v, m.Group)
		}
	}
}

// countBehindWaypoint counts the backends' ALLOW policies that no longer keep anybody out: the backends admit the
// waypoint by the policy that `chancery proxy waypoint` prints, and the waypoint admits every client.
func (s *survey) countBehindWaypoint(m *cohortMembers, set *policy.Set) {
	name := m.Labels[gateway.NameLabel]
	printed := func(a *policy.Authorization) bool {
		return allows(a) && gateway.AdmitsWaypoint(a.Ref.Name, name)
	}
	counted := map[policy.Ref]bool{}
	for b, p := range s.backendsOf(m.cohort, registry.Name{Namespace: m.Namespace}, podsOf(m.cohort)) {
		own := cmp.Or(s.setOf(m.cluster, p), new(policy.Set)).Authorizations
		restricted := slices.ContainsFunc(set.ForService(b.Service.String()).Authorizations, allows)
		if restricted || !slices.ContainsFunc(own, printed) {
			continue
		}
		for _, a := range own {
			if allows(a) && !printed(a) && !counted[a.Ref] {
				counted[a.Ref] = true
				v := enforcement.Verdict{Enforcer: dataplane.Waypoint, Outcome: enforcement.NotEnforced}
				v.Reason = "every client reaches the Service " + b.Service.Name +
					" through it; attach an ALLOW policy to that Service"
				if b.Service == podsOf(m.cohort) {
					v.Reason = "every client reaches the pods through it; attach an ALLOW policy to its Gateway"
				}
				s.coverageOf(m.cluster, a.Ref).shares.Add(v, m.Group)
			}
		}
	}
}

// countWithoutWaypoint counts the pods of a Service as a gap of each policy that targets it and reaches no proxy.
func (s *survey) countWithoutWaypoint() {
	for ref, targets := range s.intake.forServices() {
		for cluster, watch := range s.proxies.Pods {
			source, _ := s.intake.locate(cluster, ref)
			if source == "" || s.objects[objectInCluster{cluster, ref}] != nil {
				continue
			}
			counted := map[string]bool{}
			for _, name := range targets {
				for _, b := range s.proxies.BackendsOf(cluster, registry.Name{Namespace: ref.Namespace, Name: name}) {
					p := watch.Get(ref.Namespace, b.Pod)
					if p == nil || counted[b.Pod] {
						continue
					}
					counted[b.Pod] = true
					s.coverageOf(cluster, ref).shares.Add(enforcement.Verdict{
						Enforcer: s.cohortOf(cluster, p).enforcer, Outcome: enforcement.NotEnforced,
						Reason: "only a waypoint enforces targetRefs to a Service, and " + name + " has none; use a selector",
					}, dataplane.One(ref.Namespace+"/"+b.Pod))
				}
			}
		}
	}
}
