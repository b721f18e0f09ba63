package envoy

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// maxRepeated limits the bytes of repeated matchers. RBAC has no "first match wins", so each route's rule must exclude
// the more specific routes that overlap it, and these copies grow with the square of their number. A port that exceeds
// the limit is closed.
const maxRepeated = 8 << 20

// addPorts adds the port policies. They go into the deny filter, as denials of whatever no grant admits, so that they
// apply in addition to ALLOW policies and need no filter of their own. A rule's name is its Linkerd metric labels. only
// is Options.Port: if it is set, just that port's policy is added, for all traffic.
func (s *stack) addPorts(e *policy.Effective, only uint16, http bool) {
	set := e.Set()
	if only != 0 && len(set.Ports) > 0 {
		s.addPort(e, set.Port(only), only, anyPermission(true), http)
		return
	}
	var listed []*rbacv3.Permission
	for i, p := range slices.Backward(set.Ports) { // port 0 comes last, as it must exclude all the others
		on := &rbacv3.Permission{Rule: &rbacv3.Permission_DestinationPort{DestinationPort: uint32(p.Port)}}
		if p.Port == 0 {
			on = notRule(anyRule(listed))
		}
		listed = append(listed, on)
		s.addPort(e, &set.Ports[i], p.Port, on, http)
	}
}

// addPort adds the rules of one port policy, which apply to the traffic that on matches. With routes, it denies a
// request that matches no route, one that Envoy cannot assign to a route, and one that no grant of its route or port
// admits.
func (s *stack) addPort(e *policy.Effective, p *policy.PortPolicy, port uint16, on *rbacv3.Permission, http bool) {
	scope := policy.Scope{Server: &p.Ref, Port: port}
	if !http || len(p.Routes) == 0 {
		s.require(scope, on, p.Grants, &e.Set().Mesh)
		return
	}
	selectors := e.Selectors(port)
	selected := make([][]*rbacv3.Permission, len(p.Routes))
	var all, unsupported []*rbacv3.Permission
	var sizes []int // of all
	for i, x := range selectors {
		all = append(all, selectorRule(&x))
		sizes = append(sizes, proto.Size(all[i]))
		var earlier []*rbacv3.Permission
		for j, y := range selectors[:i] {
			if (y.Route != x.Route || y.Unsupported != x.Unsupported) && overlap(&x, &y) {
				earlier = append(earlier, all[j])
				s.repeated += sizes[j]
			}
		}
		if s.repeated > maxRepeated {
			s.deny.active[scope.String()+",routes_too_large"] = rbacPolicy(on, anyPrincipal(true))
			return
		}
		wins := all[i]
		if len(earlier) > 0 {
			wins = allRules(wins, notRule(anyRule(earlier)))
		}
		if x.Unsupported != "" {
			unsupported = append(unsupported, wins)
		} else {
			selected[x.Route] = append(selected[x.Route], wins)
		}
	}
	if !slices.ContainsFunc(p.Routes, func(r *policy.Route) bool { return r.Ref == policy.DefaultRoute().Ref }) {
		s.deny.active[scope.String()+",route_not_found"] = rbacPolicy(allRules(on, notRule(anyRule(all))),
			anyPrincipal(true))
	}
	if len(unsupported) > 0 {
		s.deny.active[scope.String()+",route_unsupported"] = rbacPolicy(allRules(on, anyRule(unsupported)),
			anyPrincipal(true))
	}
	for i, r := range p.Routes {
		scope.Route = &r.Ref
		s.require(scope, allRules(on, anyRule(selected[i])), slices.Concat(r.Grants, p.Grants), &e.Set().Mesh)
	}
}

// require denies the traffic that no grant admits, or marks it for the access log if an audit grant does.
func (s *stack) require(scope policy.Scope, on *rbacv3.Permission, grants []*policy.Grant, mesh *policy.Mesh) {
	into := &s.deny
	var admitted []*rbacv3.Principal
	for _, g := range append(slices.Clip(grants), policy.Localhost()) {
		if g.Ref == policy.Default(policy.DefaultAudit) {
			into = &s.audit
			scope.Grant = &g.Ref
			break
		}
		if g.Open() {
			return
		}
		admitted = append(admitted, grantPrincipal(g, mesh))
	}
	into.active[scope.String()] = rbacPolicy(on, notID(anyID(admitted)))
}

// grantPrincipal matches the clients that a grant admits, by network and authentication.
func grantPrincipal(g *policy.Grant, mesh *policy.Mesh) *rbacv3.Principal {
	var client *rbacv3.Principal
	switch g.Clients {
	case policy.ClientsAll:
		client = anyPrincipal(true)
	case policy.ClientsTLS:
		client = authenticated(nil)
	case policy.ClientsAuthenticated:
		client = authenticated(regex(anything))
	default:
		var ids []*rbacv3.Principal
		for _, v := range g.Principals(mesh) {
			if v.Type == policy.Prefix {
				ids = append(ids, authenticated(prefix(scheme+v.Text)))
			} else {
				ids = append(ids, authenticated(exact(scheme+v.Text)))
			}
		}
		for _, name := range g.Names {
			ids = append(ids, dnsPrincipal(name))
		}
		client = anyID(ids)
	}
	if len(g.Networks) == 0 {
		return client
	}
	var networks []*rbacv3.Principal
	for _, n := range g.Networks {
		and := []*rbacv3.Principal{sourceIn(n.Net)}
		for _, x := range n.Except {
			and = append(and, notID(sourceIn(x)))
		}
		networks = append(networks, andIDs(and))
	}
	return andIDs([]*rbacv3.Principal{orIDs(networks), client})
}

// dnsPrincipal matches a DNS identity. Envoy tries a matcher on every SAN, so *.a.example would also match the URI
// spiffe://evil/x.a.example. The result therefore excludes SPIFFE IDs with that ending. It compares only the last 50
// bytes there, to keep the expression small.
func dnsPrincipal(name string) *rbacv3.Principal {
	end, wild := strings.CutPrefix(name, "*")
	if !wild {
		return authenticated(exact(name))
	}
	const tail = 50
	uri := regex(scheme + ".*" + regexp.QuoteMeta(end[max(len(end)-tail, 0):]))
	return andIDs([]*rbacv3.Principal{authenticated(suffix(end)), notID(authenticated(uri))})
}

func sourceIn(n netip.Prefix) *rbacv3.Principal {
	r := &corev3.CidrRange{AddressPrefix: n.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(n.Bits()))}
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_DirectRemoteIp{DirectRemoteIp: r}}
}

// selectorRule matches the requests that meet all conditions of a selector.
func selectorRule(s *policy.Selector) *rbacv3.Permission {
	and := []*rbacv3.Permission{anyPermission(true)}
	if s.Host != "" {
		and = append(and, hostRule(s.HostValue()))
	}
	if s.Method != "" {
		and = append(and, headerRule(":method", exact(s.Method)))
	}
	if len(s.Paths) > 0 {
		paths := collect.Map(s.Paths, func(v policy.Value) *rbacv3.Permission { return pathRule(routeValue(v)) })
		and = append(and, anyRule(paths))
	}
	for _, h := range s.Headers {
		and = append(and, headerRule(h.Name, routeValue(h.Value)))
	}
	for _, q := range s.Query {
		and = append(and, headerRule(":path", regex(q.QueryPattern())))
	}
	return allRules(and[min(1, len(and)-1):]...) // drops the leading "any" if there are conditions
}

// hostRule matches a host with or without a trailing dot and a port.
func hostRule(host policy.Value) *rbacv3.Permission {
	return anyRule(collect.Map(spelledOut(host), func(v policy.Value) *rbacv3.Permission {
		m := routeValue(v)
		m.IgnoreCase = true
		return headerRule(":authority", m)
	}))
}

func routeValue(v policy.Value) *matcherv3.StringMatcher {
	switch v.Type {
	case policy.Prefix:
		return prefix(v.Text)
	case policy.Suffix:
		return suffix(v.Text)
	case substring:
		return contains(v.Text)
	case policy.Regex:
		return regex("(?:" + v.Text + ")") // Envoy rejects an empty expression
	}
	return exact(v.Text)
}

// overlap reports whether one request may match both selectors. It only keeps rules small, and errs towards true.
func overlap(x, y *policy.Selector) bool {
	if x.Method != "" && y.Method != "" && x.Method != y.Method {
		return false
	}
	for _, a := range x.Paths {
		for _, b := range y.Paths {
			undecidable := a.Type == policy.Regex || b.Type == policy.Regex
			aCoversB := a.Type == policy.Prefix && strings.HasPrefix(b.Text, a.Text)
			bCoversA := b.Type == policy.Prefix && strings.HasPrefix(a.Text, b.Text)
			if undecidable || a.Text == b.Text || aCoversB || bCoversA {
				return true
			}
		}
	}
	return len(x.Paths) == 0 || len(y.Paths) == 0
}

func rbacPolicy(on *rbacv3.Permission, who *rbacv3.Principal) *rbacv3.Policy {
	return &rbacv3.Policy{Permissions: []*rbacv3.Permission{on}, Principals: []*rbacv3.Principal{who}}
}

func headerRule(name string, m *matcherv3.StringMatcher) *rbacv3.Permission {
	h := &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: m}}
	return &rbacv3.Permission{Rule: &rbacv3.Permission_Header{Header: h}}
}

func pathRule(m *matcherv3.StringMatcher) *rbacv3.Permission {
	p := &matcherv3.PathMatcher{Rule: &matcherv3.PathMatcher_Path{Path: m}}
	return &rbacv3.Permission{Rule: &rbacv3.Permission_UrlPath{UrlPath: p}}
}

func allRules(rules ...*rbacv3.Permission) *rbacv3.Permission {
	return &rbacv3.Permission{Rule: &rbacv3.Permission_AndRules{AndRules: &rbacv3.Permission_Set{Rules: rules}}}
}

// anyRule and anyID also accept an empty list, which Envoy does not.
func anyRule(rules []*rbacv3.Permission) *rbacv3.Permission {
	if len(rules) == 0 {
		return anyPermission(false)
	}
	return &rbacv3.Permission{Rule: &rbacv3.Permission_OrRules{OrRules: &rbacv3.Permission_Set{Rules: rules}}}
}

func anyID(ids []*rbacv3.Principal) *rbacv3.Principal {
	if len(ids) == 0 {
		return anyPrincipal(false)
	}
	return orIDs(ids)
}

func notRule(r *rbacv3.Permission) *rbacv3.Permission {
	return &rbacv3.Permission{Rule: &rbacv3.Permission_NotRule{NotRule: r}}
}

func notID(id *rbacv3.Principal) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_NotId{NotId: id}}
}
