package lint

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// capabilities finds rules that an enforcer of one of the policy's workloads cannot express.
func (l *linter) capabilities(a *policy.Authorization) {
	id := DenyWidened
	if a.Action == policy.Allow {
		id = AllowDropped
	}
	for i, r := range a.Rules {
		one := *a
		one.Rules = a.Rules[i : i+1]
		problems := policy.Inexpressible(&one, policy.TCP)
		if len(problems) == 0 {
			continue
		}
		if on := l.tcp(a.Ref, r); on != "" {
			for _, p := range problems {
				l.add(id, a.Ref, p.Field, "on "+on+", where Envoy sees only connections: "+p.Message)
			}
		}
	}
	if l.Ztunnel && len(a.Target.Refs) == 0 { // the others are for waypoints and gateways
		for _, p := range policy.Inexpressible(a, policy.Ztunnel) {
			l.add(id, a.Ref, p.Field, "where ztunnel enforces it: "+p.Message)
		}
	}
}

// tcp names a TCP port that a rule of the object applies to, or returns "".
func (l *linter) tcp(ref policy.Ref, r policy.Rule) string {
	for _, i := range l.on[ref] {
		for _, p := range l.Workloads[i].Ports {
			if p.Protocol == "tcp" && r.CoversPort(p.Number) {
				return fmt.Sprintf("%s:%d", l.Workloads[i], p.Number)
			}
		}
	}
	return ""
}

// pathsOf returns how a policy's paths are normalized: as in the mesh, unless one of its gateways decodes slashes.
func (l *linter) pathsOf(ref policy.Ref) policy.PathNormalization {
	for _, i := range l.on[ref] {
		if l.Effectives[i].Set().Paths() == policy.PathDecodeMerge {
			return policy.PathDecodeMerge
		}
	}
	return l.Mesh.Paths
}

// behindWaypoint finds an ALLOW policy that clients can get around through a waypoint. That is so if its pods also
// admit the waypoint, by the policy that `chancery proxy waypoint` prints, and the waypoint has no ALLOW policy for one
// of its Services.
func (l *linter) behindWaypoint(a *policy.Authorization) {
	allows := func(x *policy.Authorization) bool { return x.Action == policy.Allow && !x.DryRun }
	for _, i := range l.waypoints {
		w := l.Workloads[i]
		g := w.EffectiveGateway()
		printed := func(x *policy.Authorization) bool { return allows(x) && gateway.AdmitsWaypoint(x.Ref.Name, g.Name) }
		admits := func(backend int) bool {
			own := l.Effectives[backend].Set()
			return own.Workload.Namespace == w.Namespace && slices.ContainsFunc(own.Authorizations, printed)
		}
		for _, s := range g.Services {
			at := l.Effectives[i].Set().ForService(w.Namespace + "/" + s.Name)
			open := !slices.ContainsFunc(at.Authorizations, allows)
			if open && allows(a) && !printed(a) && slices.ContainsFunc(l.on[a.Ref], admits) {
				l.add(Ignored, a.Ref, "", fmt.Sprintf("every client reaches the Service %s through the waypoint %s; "+
					"attach an ALLOW policy to that Service", s.Name, g.Name))
			}
		}
	}
}

// provider finds CUSTOM policies without a usable provider.
func (l *linter) provider(a *policy.Authorization) {
	if a.Action != policy.Custom {
		return
	}
	p, known := l.Mesh.Providers[a.Provider]
	switch {
	case !known:
		l.add(NoProvider, a.Ref, "spec.provider.name", fmt.Sprintf(
			"provider %q is not in the mesh config's extensionProviders: requests that match the policy are "+
				"denied", a.Provider))
	case p.Invalid != "":
		l.add(NoProvider, a.Ref, "spec.provider.name", fmt.Sprintf(
			"provider %q is unusable, so requests that match the policy are denied: %s", a.Provider, p.Invalid))
	}
}

// testsToken reports whether a policy tests a field of a token.
func testsToken(a *policy.Authorization) (found bool) {
	eachMatch(a, func(m *policy.Match) { found = found || m.Field.OfToken() })
	return found
}

// tokens looks for rules about tokens where none is verified.
func (l *linter) tokens(a *policy.Authorization) {
	if !testsToken(a) {
		return
	}
	gaps := map[int][]policy.Problem{} // by workload
	for _, first := range l.on[a.Ref] {
		if found := unverified(a, l.Effectives[first].Set().Requests); len(found) > 0 {
			for _, i := range l.alike[first] {
				gaps[i] = found
			}
		}
	}
	for _, i := range slices.Sorted(maps.Keys(gaps)) {
		for _, p := range gaps[i] {
			l.add(NoTokens, a.Ref, p.Field, fmt.Sprintf("%s %s", l.Workloads[i], p.Message))
		}
	}
}

// unverified returns where a policy tests tokens that a workload with these RequestAuthentications does not verify.
// Each message follows the workload's name.
func unverified(a *policy.Authorization, requests []*policy.RequestAuthentication) (all []policy.Problem) {
	eachMatch(a, func(m *policy.Match) {
		if m.Field.OfToken() && len(requests) == 0 {
			all = append(all, policy.Problem{Field: m.At,
				Message: "verifies no tokens: no RequestAuthentication applies to it, so no request has a verified token"})
			return
		}
		for _, v := range m.Values {
			cut := strings.LastIndexByte(v.Text, '/')
			namesIssuer := m.Field == policy.FieldRequestPrincipal && cut >= 0 &&
				(v.Type == policy.Exact || v.Type == policy.Prefix)
			if namesIssuer && !issues(requests, v.Text[:cut], v.Type == policy.Prefix) {
				all = append(all, policy.Problem{Field: m.At,
					Message: fmt.Sprintf("verifies no tokens from issuer %q", v.Text[:cut])})
			}
		}
	})
	return all
}

// issues reports whether a rule accepts the issuer or, if begins is set, one that starts with it.
func issues(requests []*policy.RequestAuthentication, issuer string, begins bool) bool {
	for _, r := range requests {
		for _, rule := range r.Rules {
			if rule.Accepts(issuer) || (begins && strings.HasPrefix(rule.Issuer, issuer)) {
				return true
			}
		}
	}
	return false
}

// requests finds tokens that no policy requires, and locations that two rules share.
func (l *linter) requests() {
	requires := map[*policy.Authorization]bool{}
	aboutTokens := func(a *policy.Authorization) bool {
		if _, known := requires[a]; !known {
			requires[a] = testsToken(a)
		}
		return requires[a]
	}
	reported := map[policy.Ref]bool{}
	for _, i := range slices.Sorted(maps.Keys(l.alike)) {
		set := l.Effectives[i].Set()
		required := len(set.Requests) == 0 || slices.ContainsFunc(set.Authorizations, aboutTokens) ||
			len(policy.RequiredRules(set.Requests)) > 0
		places := map[string]*policy.JWTRule{}
		for _, r := range set.Requests {
			if r.Broken != "" {
				continue
			}
			if !required && !reported[r.Ref] {
				reported[r.Ref] = true
				l.add(TokenNotRequired, r.Ref, "spec.jwtRules", fmt.Sprintf(
					"%s accepts requests without a token: no rule has presence REQUIRED, and no AuthorizationPolicy "+
						"requires one", l.Workloads[i]))
			}
			for j := range r.Rules {
				rule := &r.Rules[j]
				for _, p := range rule.Locations() {
					if message := sharedLocation(places[p], rule, p); message != "" {
						l.add(TokenLocation, r.Ref, rule.At, message)
					}
					places[p] = rule
				}
			}
		}
	}
}

// sharedLocation describes what is wrong with two rules that read one location, or returns "". before may be nil.
func sharedLocation(before, rule *policy.JWTRule, location string) string {
	switch {
	case before == nil || before == rule:
	case before.Issuer != rule.Issuer:
		return fmt.Sprintf("tokens from %s and %s are both read from %s; give each issuer its own location",
			before.Issuer, rule.Issuer, location)
	case rule.Required && before.Removes(location):
		return fmt.Sprintf("an earlier rule for %s removes the token from %s, so this rule rejects every request; "+
			"keep only one of the two", rule.Issuer, location)
	}
	return ""
}

// ports looks for ports of a policy on which none of its workloads listens, where that is known.
func (l *linter) ports(a *policy.Authorization) {
	known, listens := l.listens(l.on[a.Ref])
	if !known {
		return
	}
	eachMatch(a, func(m *policy.Match) {
		for _, v := range m.Values {
			if m.Field == policy.FieldPort && !listens[v.Number] {
				l.add(PortOfNobody, a.Ref, m.At, portWords(v.Number))
			}
		}
	})
}

func portWords(port uint16) string {
	return fmt.Sprintf("none of its workloads listens on port %d; use the workload's port, not the Service's", port)
}

// peerPorts finds the ports of a PeerAuthentication on which none of its workloads listens.
func (l *linter) peerPorts(p *policy.PeerAuthentication) {
	known, listens := l.listens(l.portsOn[p.Ref])
	if !known {
		return
	}
	for port := range p.Ports {
		if !listens[port] {
			l.add(PortOfNobody, p.Ref, fmt.Sprintf("spec.portLevelMtls[%d]", port), portWords(port))
		}
	}
}

// listens returns the ports of the workloads with the given indexes. known is false if there are no workloads, or if
// the ports of one are unknown.
func (l *linter) listens(on []int) (known bool, ports map[uint16]bool) {
	ports = map[uint16]bool{}
	for _, i := range on {
		if w := l.Workloads[i]; len(w.Ports) == 0 || w.IsWaypoint() { // a waypoint has the ports of its Services
			return false, nil
		}
		for _, p := range l.Workloads[i].Ports {
			ports[p.Number] = true
		}
	}
	return len(on) > 0, ports
}
