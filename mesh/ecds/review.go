package ecds

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/trust"
)

// This file decides on open connections, whose reports lack some attributes. It evaluates variants: copies of the
// policy set in which each test of an unknown attribute has a fixed result. If the most permissive variant denies a
// connection, that is certainly forbidden. history.go handles the connections that may be.

// unknowns are the attributes that a report lacks, besides headers and metadata, which none has.
type unknowns struct{ serverName, dnsName, path, token bool }

// hides reports whether a match tests an unknown attribute.
func (u unknowns) hides(m policy.Match) bool {
	switch m.Field {
	case policy.FieldHeader, policy.FieldMetadata:
		return true
	case policy.FieldSNI:
		return u.serverName
	case policy.FieldPath:
		return u.path
	case policy.FieldRequestPrincipal, policy.FieldAudience, policy.FieldPresenter, policy.FieldClaim:
		return u.token
	}
	return false
}

// variant selects a form of a policy set for forbids.
type variant struct {
	unknowns
	http bool // the report is about an HTTP request
	part part
}

// part is what a variant has of the policies.
type part int

const (
	allPolicies   part = iota
	revocations        // only the revoked identities
	certainAllows      // only the ALLOW policies, in which tests of unknown attributes fail
	addedDenies        // the rules of history.added
	removedAllows      // the rules of history.removed
)

func (v variant) with(p part) variant {
	v.part = p
	return v
}

const whyUnevaluated = undecided + "they cannot be evaluated"

// forbids returns why an open connection or request must end, or "". It must end if the policies deny it whatever its
// unknown attributes are, or if they have changed in a way that may deny it.
func (p *policies) forbids(o *open) string {
	if d := p.decide(variant{unknowns: o.unknown, http: o.Request != nil}, o.Query); d.Outcome == policy.Denied {
		if d.Why != whyUnevaluated && p.revokes(o.Peer.ID, o) { // another rule may have matched first
			return closer.RevokedPeer + "identity is revoked"
		}
		return reasonOf(d, o, p.effective)
	}
	if p.revokes(o.local, o) { // clients would no longer accept this server's certificate
		return "the server's identity is revoked"
	}
	return p.mayForbid(o)
}

// revokes reports whether the identity of one end of a connection is revoked.
func (p *policies) revokes(id trust.ID, o *open) bool {
	asClient := policy.Query{Destination: o.Destination, Peer: policy.Peer{ID: id}}
	return !id.IsZero() && p.decide(variant{part: revocations}, asClient).Outcome == policy.Denied
}

// testsRequests reports whether a decision can depend on a request's method, host, path or token.
func (p *policies) testsRequests() bool {
	ofRequest := func(m policy.Match) bool { return !policy.TCP.Sees(m.Field) && m.Field != policy.FieldHeader }
	set := p.effective.Set()
	for _, a := range set.Authorizations {
		if a.DryRun || (a.Action != policy.Allow && a.Action != policy.Deny) {
			continue
		}
		if slices.ContainsFunc(a.Rules, func(r policy.Rule) bool { return slices.ContainsFunc(r.AllMatches(), ofRequest) }) {
			return true
		}
	}
	return slices.ContainsFunc(set.Ports, func(port policy.PortPolicy) bool { return len(port.Routes) > 0 })
}

// reasonOf explains a denial, for the log and the order to close.
func reasonOf(d policy.Decision, o *open, e *policy.Effective) string {
	mode, from := e.Mode(o.Destination.Port())
	switch {
	case mode == policy.Strict && o.Peer.ID.IsZero() && from != nil:
		return fmt.Sprintf("%s is STRICT, and the client has no identity", from)
	case d.Policy == nil:
		return d.Why
	case d.Rule < 0:
		return fmt.Sprintf("%s: %s", d.Policy, d.Why)
	}
	return fmt.Sprintf("rule %d of %s denies it", d.Rule, d.Policy)
}

// decide evaluates a query against a variant, which it builds on first use. If the variant cannot be built, the query
// is denied with whyUnevaluated.
func (p *policies) decide(v variant, q policy.Query) policy.Decision {
	p.mu.Lock()
	e, built := p.variants[v]
	if !built {
		e, _ = policy.NewEffective(p.setOf(v)) // fails only at the limits of a set
		p.variants = collect.Put(p.variants, v, e)
	}
	p.mu.Unlock()
	if e == nil {
		return policy.Decision{Outcome: policy.Denied, Rule: -1, Why: whyUnevaluated}
	}
	return e.Decide(q)
}

// setOf builds the policy set of a variant.
func (p *policies) setOf(v variant) *policy.Set {
	source := p.effective.Set()
	switch v.part {
	case certainAllows:
		return v.ofCertainAllows(source)
	case addedDenies:
		return v.ofChanges(source, p.history.added, policy.Deny)
	case removedAllows:
		return v.ofChanges(source, p.history.removed, policy.Allow)
	}
	return v.of(source)
}

// emptyLike returns a set for the same workload that allows everything.
func emptyLike(s *policy.Set) *policy.Set {
	return &policy.Set{Workload: s.Workload, Mesh: s.Mesh, Peer: policy.PeerModes{Mode: policy.Permissive}}
}

// of returns the set in which each test of an unknown attribute takes the result that allows. It lacks CUSTOM policies,
// whose providers cannot be asked again, and DISABLE, which moves clients to plaintext but forbids none.
func (v variant) of(source *policy.Set) *policy.Set {
	set := emptyLike(source)
	for _, a := range source.Authorizations {
		decides := a.Action == policy.Allow || a.Action == policy.Deny || a.Broken != ""
		if !decides || (v.part == revocations && a.Ref.Name != enforcement.RevokedPolicy) {
			continue
		}
		set.Authorizations = append(set.Authorizations, v.authorization(a, a.Action == policy.Allow))
	}
	if v.part == revocations {
		return set
	}
	set.Peer = source.Peer
	set.Peer.Ports = maps.Clone(source.Peer.Ports)
	for port, mode := range set.Peer.Ports {
		if mode == policy.Disable {
			set.Peer.Ports[port] = policy.Permissive
		}
	}
	if set.Peer.Mode == policy.Disable {
		set.Peer.Mode = policy.Permissive
	}
	for _, p := range source.Ports {
		set.Ports = append(set.Ports, v.port(p))
	}
	return set
}

// never matches no connection.
var never = policy.Match{
	Field:  policy.FieldPort,
	Values: []policy.Value{{Type: policy.Port, Number: 1}}, Not: []policy.Value{{Type: policy.Port, Number: 1}},
}

// authorization returns a copy of a policy in which each test of an unknown attribute has the result unknownMatches.
func (v variant) authorization(a *policy.Authorization, unknownMatches bool) *policy.Authorization {
	out := *a
	out.Rules = make([]policy.Rule, len(a.Rules))
	for i, r := range a.Rules {
		out.Rules[i] = v.rule(r, unknownMatches)
	}
	return &out
}

// rule returns a copy of a rule in which each test of an unknown attribute has the result unknownMatches. On TCP,
// matches on requests stay: Decide treats them as Envoy does.
func (v variant) rule(r policy.Rule, unknownMatches bool) policy.Rule {
	return mapClauses(r, func(c policy.Clause) (out policy.Clause) {
		for _, m := range c {
			switch {
			case !v.hides(m) || (!v.http && !policy.TCP.Sees(m.Field)):
				out = append(out, m)
			case !unknownMatches:
				return policy.Clause{never}
			}
		}
		return out
	})
}

func mapClauses(r policy.Rule, clause func(policy.Clause) policy.Clause) policy.Rule {
	return policy.Rule{From: collect.Map(r.From, clause), To: collect.Map(r.To, clause), When: clause(r.When)}
}

// port widens a port policy. If the request's route is unknown, the grants of all routes count. If the client's DNS
// name is unknown, all clients are admitted.
func (v variant) port(p policy.PortPolicy) policy.PortPolicy {
	switch {
	case v.dnsName:
		p.Grants = []*policy.Grant{{Ref: p.Ref, Clients: policy.ClientsAll}}
		p.Routes = nil
	case v.http && (v.path || slices.ContainsFunc(p.Routes, matchesHeaders)):
		for _, r := range p.Routes {
			p.Grants = slices.Concat(p.Grants, r.Grants)
		}
		p.Routes = nil
	}
	return p
}

func matchesHeaders(route *policy.Route) bool {
	return slices.ContainsFunc(route.Rules, func(r policy.RouteRule) bool {
		return slices.ContainsFunc(r.Matches, func(m policy.RouteMatch) bool { return len(m.Headers) > 0 })
	})
}
