package policy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
)

// Reasons that port policies give.
const (
	whyGrant   = "an authorization of the port or route admits the client"
	whyNoGrant = "no authorization of the port or route admits the client"
	whyNoRoute = "the port has routes, and none matches"
)

// Scope is the part of a port policy that a decision rests on. It is zero if the workload has no port policies.
type Scope struct {
	Server *Ref   `json:"server,omitempty"` // PortPolicy.Ref
	Port   uint16 `json:"port,omitempty"`
	Route  *Ref   `json:"route,omitempty"` // nil for a connection, or if no route matches
	Grant  *Ref   `json:"grant,omitempty"` // nil if none admits the client
	// NoRoute is set if no route matches. Linkerd's proxy then answers 404, and Envoy 403.
	NoRoute bool `json:"noRoute,omitempty"`
}

// Label is a metric label.
type Label struct{ Name, Value string }

// Labels returns the labels that Linkerd's authorization metrics have for the decision.
func (s Scope) Labels() []Label {
	var out []Label
	add := func(prefix string, r *Ref) {
		if r == nil {
			return
		}
		kind := r.Kind
		if prefix != "route" {
			kind = strings.ToLower(kind)
		}
		out = append(out, Label{prefix + "_group", r.Group}, Label{prefix + "_kind", kind},
			Label{prefix + "_name", r.Name})
	}
	add("srv", s.Server)
	if s.Port != 0 {
		out = append(out, Label{"srv_port", strconv.Itoa(int(s.Port))})
	}
	add("route", s.Route)
	add("authz", s.Grant)
	return out
}

// String returns the labels as NAME=VALUE, separated by commas.
func (s Scope) String() string {
	pairs := collect.Map(s.Labels(), func(l Label) string { return l.Name + "=" + l.Value })
	return strings.Join(pairs, ",")
}

// preparedPort is a port policy prepared for deciding.
type preparedPort struct {
	*PortPolicy
	once           sync.Once  // guards the rest
	envoy, linkerd []Selector // the routes' selectors, as each of the two proxies evaluates them
	patterns       patterns
	principals     map[*Grant]*valueSet // for the grants of the port and its routes that list clients
	// named indexes the grants that list only exact identities: it has their positions in Grants, by DNS name and by
	// SPIFFE ID. scanned has the positions of all other grants, which every decision must try.
	named   map[string][]int
	scanned []int
}

// prepare fills in the port on its first use, and returns it.
func (v *preparedPort) prepare(m *Mesh) *preparedPort {
	v.once.Do(func() {
		v.linkerd = selectors(v.Routes)
		v.patterns = patterns{}
		v.principals = map[*Grant]*valueSet{}
		for i := range v.linkerd {
			v.patterns.add(&v.linkerd[i])
			v.envoy = append(v.envoy, v.linkerd[i].forEnvoy())
		}
		grants := slices.Clone(v.Grants)
		for _, r := range v.Routes {
			grants = append(grants, r.Grants...)
		}
		for _, g := range grants {
			if g.Clients == ClientsListed {
				v.principals[g] = new(compileValues(FieldPrincipal, g.Principals(m)))
			}
		}
		v.index(m)
	})
	return v
}

// index fills in named and scanned.
func (v *preparedPort) index(m *Mesh) {
	v.named = map[string][]int{}
	for i, g := range v.Grants {
		keys := slices.Clone(g.Names)
		exact := g.Clients == ClientsListed
		for _, p := range g.Principals(m) {
			keys = append(keys, scheme+p.Text)
			exact = exact && p.Type == Exact
		}
		if !exact || slices.ContainsFunc(g.Names, func(name string) bool { return name[0] == '*' }) {
			v.scanned = append(v.scanned, i)
			continue
		}
		for _, key := range keys {
			v.named[key] = append(v.named[key], i)
		}
	}
}

// PortCost returns how many grants and routes a decision on the port may have to scan.
func (e *Effective) PortCost(port uint16) int {
	v := e.port(port)
	return len(v.scanned) + len(v.Routes)
}

// first returns the first grant that admits the client: of the route, of the port, or localhost.
func (v *preparedPort) first(route []*Grant, f *Facts) *Grant {
	admits := func(g *Grant) bool { return g.Covers(f.source) && v.authenticates(g, f) }
	if i := slices.IndexFunc(route, admits); i >= 0 {
		return route[i]
	}
	// Each list of positions is sorted, so the search stops at a list's first match, or once it is past the best.
	best := len(v.Grants)
	for _, positions := range [][]int{v.named[f.dns], v.named[f.query.Peer.ID.String()], v.scanned} {
		for _, i := range positions {
			if i >= best || admits(v.Grants[i]) {
				best = min(best, i)
				break
			}
		}
	}
	switch {
	case best < len(v.Grants):
		return v.Grants[best]
	case admits(localhost):
		return localhost
	}
	return nil
}

var preparedOpenPort = &preparedPort{PortPolicy: openPort}

// port returns the prepared policy of a port.
func (e *Effective) port(port uint16) *preparedPort {
	if i := e.set.portIndex(port); i >= 0 {
		return e.ports[i].prepare(&e.set.Mesh)
	}
	return preparedOpenPort.prepare(&Mesh{})
}

// Selectors returns the ways in which Envoy matches the routes of a port. The first that matches wins.
func (e *Effective) Selectors(port uint16) []Selector { return e.port(port).envoy }

// portProblems reports the route conditions that Envoy cannot evaluate.
func (e *Effective) portProblems() (out []Problem) {
	for _, p := range e.set.Ports {
		for _, s := range e.Selectors(p.Port) {
			if s.Unsupported == "" {
				continue
			}
			x := Problem{
				Field:   p.Routes[s.Route].Ref.String() + ": spec.rules",
				Message: s.Unsupported + ": requests that meet the match's other conditions are denied there",
			}
			out = collect.AppendNew(out, x)
		}
	}
	return out
}

// EnvoyProblems reports the route's conditions that Envoy cannot evaluate.
func (r *Route) EnvoyProblems() (out []string) {
	for _, s := range selectors([]*Route{r}) {
		if why := s.forEnvoy().Unsupported; why != "" && !slices.Contains(out, why) {
			out = append(out, why)
		}
	}
	return out
}

// decide applies the port policy alone.
func (v *preparedPort) decide(f *Facts) Decision {
	d := Decision{Outcome: Denied, Policy: &v.Ref, Rule: -1, Why: whyNoGrant}
	d.Scope = Scope{Server: &v.Ref, Port: f.query.Destination.Port()}
	var own []*Grant
	if f.query.Request != nil && len(v.Routes) > 0 {
		s := v.route(f)
		if s == nil {
			d.Why = whyNoRoute
			d.Scope.NoRoute = true
			return d
		}
		route := v.Routes[s.Route]
		own = route.Grants
		d.Scope.Route = &route.Ref
		if s.Unsupported != "" {
			d.Policy = &route.Ref
			d.Why = s.Unsupported
			return d
		}
	}
	if g := v.first(own, f); g != nil {
		d.Outcome = Allowed
		d.Policy = &g.Ref
		d.Why = whyGrant
		d.Scope.Grant = &g.Ref
	}
	return d
}

// route returns the most specific selector that matches a request, or nil.
func (v *preparedPort) route(f *Facts) *Selector {
	all := v.envoy
	if f.query.Capability == Linkerd {
		all = v.linkerd
	}
	for i := range all {
		if all[i].matches(f, v.patterns) {
			return &all[i]
		}
	}
	return nil
}

// authenticates reports whether the client has the authentication that a grant requires. It ignores the networks.
func (v *preparedPort) authenticates(g *Grant, f *Facts) bool {
	switch g.Clients {
	case ClientsAll:
		return true
	case ClientsTLS:
		return f.tls
	case ClientsAuthenticated:
		return f.principal != "" || f.dns != ""
	}
	if f.principal != "" && v.principals[g].text(f.principal) {
		return true
	}
	for _, name := range g.Names {
		if suffix, wild := strings.CutPrefix(name, "*"); f.dns == name || (wild && strings.HasSuffix(f.dns, suffix)) {
			return true
		}
	}
	return false
}

// decideLinkerd decides as Linkerd's proxy does: by the port policy alone, and without normalizing the path.
func (e *Effective) decideLinkerd(q *Query) Decision {
	var f Facts
	f.Read(q, RuleScope{Paths: PathNone})
	return e.port(q.Destination.Port()).decide(&f)
}

// portReason explains a decision that a port policy made, or returns "".
func (e *Effective) portReason(d Decision) string {
	s := d.Scope
	if s.Server == nil {
		return ""
	}
	where := fmt.Sprintf("port %d (%s)", s.Port, s.Server)
	if s.Route != nil && *s.Route != defaultRoute.Ref {
		where = fmt.Sprintf("%s on %s", s.Route, where)
	}
	broken := e.set.Port(s.Port).Broken
	if broken != "" {
		broken = "; " + broken
	}
	switch d.Why {
	case whyGrant:
		return fmt.Sprintf("allowed: %s admits the client to %s", s.Grant, where)
	case whyNoGrant:
		return fmt.Sprintf("denied: no authorization admits the client to %s%s", where, broken)
	case whyNoRoute:
		return fmt.Sprintf("denied: no route of %s matches the request%s", where, broken)
	}
	return ""
}

// tryGrants evaluates every grant of the decision's route and port.
func (t *Trace) tryGrants(v *preparedPort, f *Facts) {
	s := t.Decision.Scope
	if s.Server == nil || s.NoRoute {
		return
	}
	grants := v.Grants
	for _, r := range v.Routes {
		if s.Route == &r.Ref {
			grants = slices.Concat(r.Grants, grants)
		}
	}
	for _, g := range grants {
		x := Tried{Policy: g.Ref, Action: Allow, Rule: -1, Decided: t.Decision.Policy == &g.Ref}
		switch {
		case !g.Covers(f.source) && !f.source.IsValid():
			x.Fields = []string{string(FieldSourceIP)}
			x.Why = "it admits only some networks, and the address is unknown"
		case !g.Covers(f.source):
			x.Fields = []string{string(FieldSourceIP)}
			x.Why = fmt.Sprintf("%s is not in its networks", f.source)
		case !v.authenticates(g, f):
			x.Fields = []string{string(FieldPrincipal)}
			x.Why = "it requires " + g.requirement()
		default:
			x.Matched = true
			x.Why = "matches"
		}
		t.Tried = append(t.Tried, x)
	}
	t.Audited = t.Audited || (s.Grant != nil && *s.Grant == Default(DefaultAudit))
}

// requirement describes the authentication that a grant requires, for messages.
func (g *Grant) requirement() string {
	switch g.Clients {
	case ClientsTLS:
		return "TLS"
	case ClientsAuthenticated:
		return "an mTLS identity"
	}
	values := collect.Map(slices.Concat(g.Names, g.IDs), func(s string) Value { return Value{Type: Exact, Text: s} })
	return "the identity " + formatValues(values)
}
