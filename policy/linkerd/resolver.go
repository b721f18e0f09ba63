package linkerd

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Resolver is an attach.Resolver for Linkerd's objects. A namespace is compiled once after it changes, and its
// workloads share the result. It is not safe for concurrent use.
type Resolver struct {
	settings   Settings
	mesh       policy.Mesh
	defaults   map[string][]*policy.Grant // by default policy
	probe      []*policy.Grant            // the grants of the route for HTTP probes
	namespaces map[string]*namespace
	// users counts, for each authentication, the policies of each namespace that require it.
	users map[policy.Ref]map[string]int
}

// namespace holds one namespace's objects.
type namespace struct {
	specs map[policy.Ref]any
	stale bool // compiled is out of date
	*compiled
}

// compiled is what a namespace's objects amount to.
type compiled struct {
	// closed is the reason from tooComplex, or empty. If it is set, all ports are closed and no other field is set.
	closed string
	// annotations are the Namespace's.
	annotations map[string]string
	// servers are indexed by one label that they require, or by "".
	servers map[string][]*boundServer
	byName  map[string]*boundServer
	// grants are those of valid and resolved objects, by the object.
	grants map[policy.Ref]*policy.Grant
	// unresolved has the reasons why policies lack their authentications.
	unresolved map[policy.Ref][]policy.Problem
	// byTarget has an entry for every target that a policy names, even if the policy grants nothing.
	byTarget map[policy.Ref][]*policy.Grant
	// shared holds the grants of ports, so that pods with the same ones share one list.
	shared map[grantsKey][]*policy.Grant
}

// boundServer is a Server with what is attached to it.
type boundServer struct {
	*Server
	own    []*policy.Grant // of the authorizations that target the Server itself
	routes []*policy.Route
	broken string // why the Server, or one of its routes, is invalid
}

// NewResolver returns a Resolver without objects.
func NewResolver(s Settings) *Resolver {
	return &Resolver{
		settings: s, defaults: s.defaultGrants(), namespaces: map[string]*namespace{},
		users: map[policy.Ref]map[string]int{},
		probe: []*policy.Grant{
			{Ref: policy.Default(policy.DefaultProbe), Clients: policy.ClientsAll, Networks: subnets(s.ProbeNetworks)},
		},
	}
}

// SetMesh tells the resolver which trust domains are local. The Attacher calls it.
func (r *Resolver) SetMesh(mesh policy.Mesh) {
	r.mesh = mesh
	for _, ns := range r.namespaces {
		ns.stale = true
	}
}

// Update records an object, or its removal if o is nil. It returns the namespaces that must be compiled again: the
// object's own and, for an authentication, those whose policies require it.
func (r *Resolver) Update(ref policy.Ref, o *policy.Object) []string {
	ns := r.namespaces[ref.Namespace]
	if ns == nil {
		ns = &namespace{specs: map[policy.Ref]any{}, compiled: &compiled{}}
		r.namespaces[ref.Namespace] = ns
	}
	r.count(ns.specs[ref], -1)
	delete(ns.specs, ref)
	if o != nil {
		ns.specs[ref] = o.Spec
		r.count(o.Spec, 1)
	}
	affected := slices.AppendSeq([]string{ref.Namespace}, maps.Keys(r.users[ref]))
	for _, name := range affected {
		r.namespaces[name].stale = true
	}
	if len(ns.specs) == 0 {
		delete(r.namespaces, ref.Namespace)
	}
	return affected
}

// count adds or removes a policy as a user of its authentications.
func (r *Resolver) count(spec any, n int) {
	a, ok := spec.(*Authorization)
	if !ok {
		return
	}
	for _, ref := range a.Required {
		if users := r.users[ref][a.Ref.Namespace] + n; users != 0 {
			r.users[ref] = collect.Put(r.users[ref], a.Ref.Namespace, users)
		} else {
			collect.DeleteFrom(r.users, ref, a.Ref.Namespace)
		}
	}
}

// spec returns an object's Spec, or nil.
func (r *Resolver) spec(ref policy.Ref) any {
	if ns := r.namespaces[ref.Namespace]; ns != nil {
		return ns.specs[ref]
	}
	return nil
}

// compiled returns the current result for a namespace.
func (r *Resolver) compiled(name string) *compiled {
	ns := r.namespaces[name]
	if ns == nil {
		return &compiled{}
	}
	if ns.stale {
		ns.compiled = r.compile(ns)
		ns.stale = false
	}
	return ns.compiled
}

// compile turns a namespace's authorizations into grants, and attaches those and the routes to its Servers.
func (r *Resolver) compile(ns *namespace) *compiled {
	if why := tooComplex(ns.specs); why != "" {
		return &compiled{closed: why}
	}
	c := &compiled{
		servers: map[string][]*boundServer{}, byName: map[string]*boundServer{}, grants: map[policy.Ref]*policy.Grant{},
		byTarget: map[policy.Ref][]*policy.Grant{}, shared: map[grantsKey][]*policy.Grant{},
		unresolved: map[policy.Ref][]policy.Problem{},
	}
	var routes []*Route
	var legacy []*ServerAuthorization
	var policies []*Authorization
	for ref, spec := range ns.specs {
		switch spec := spec.(type) {
		case *Server:
			s := &boundServer{Server: spec, broken: spec.Broken}
			c.byName[ref.Name] = s
			key := requiredLabel(spec.Pods)
			c.servers[key] = append(c.servers[key], s)
		case *Namespace:
			c.annotations = spec.Annotations
		case *Route:
			routes = append(routes, spec)
		case *ServerAuthorization:
			if spec.Grant != nil {
				c.grants[ref] = spec.Grant
				legacy = append(legacy, spec)
			}
		case *Authorization:
			policies = append(policies, spec)
		}
	}
	slices.SortFunc(policies, func(x, y *Authorization) int { return compareRefs(x.Ref, y.Ref) })
	all := &combiner{Resolver: r, budget: maxComparisons}
	for _, a := range policies {
		g, unresolved := all.grant(a)
		if unresolved != nil {
			c.unresolved[a.Ref] = unresolved
		}
		grants := c.byTarget[a.Target]
		if g != nil {
			if previous := ns.grants[a.Ref]; reflect.DeepEqual(previous, g) {
				g = previous // so that unchanged sets compare by pointer
			}
			c.grants[a.Ref] = g
			grants = append(grants, g)
		}
		c.byTarget[a.Target] = grants
	}
	c.bindGrants(legacy)
	c.bindRoutes(routes)
	return c
}

// requiredLabel returns one KEY=VALUE that every selected pod has, or "".
func requiredLabel(s labels.Selector) string {
	requirements, _ := s.Requirements()
	for _, q := range requirements {
		if q.Operator() == selection.Equals {
			return q.Key() + "=" + q.ValuesUnsorted()[0]
		}
	}
	return ""
}

// bindGrants gives each Server the grants of the AuthorizationPolicies and ServerAuthorizations that target it.
func (c *compiled) bindGrants(legacy []*ServerAuthorization) {
	for _, s := range c.byName {
		s.own = slices.Clip(c.byTarget[s.Ref])
	}
	for _, a := range legacy {
		for _, s := range c.selectedBy(a) {
			s.own = append(s.own, a.Grant)
		}
	}
}

func (c *compiled) selectedBy(a *ServerAuthorization) (out []*boundServer) {
	if s := c.byName[a.Server]; s != nil {
		return []*boundServer{s}
	}
	if a.Servers != nil {
		for _, s := range c.byName {
			if a.Selects(s.Server) {
				out = append(out, s)
			}
		}
	}
	return out
}

// bindRoutes attaches routes to their Servers, oldest first. An invalid route, which matches nothing, replaces all
// routes of its Servers.
func (c *compiled) bindRoutes(routes []*Route) {
	slices.SortFunc(routes, func(x, y *Route) int {
		return cmp.Or(x.Created.Compare(y.Created), compareRefs(x.Ref, y.Ref))
	})
	for _, route := range routes {
		bound := route.Route
		bound.Grants = sorted(c.byTarget[route.Ref])
		for _, p := range route.Parents {
			switch s := c.byName[p.Server]; {
			case s == nil || s.broken != "" || !carries(s.Protocol, route.Ref.Kind): // no Server can take it
			case len(s.routes) > 0 && s.routes[len(s.routes)-1] == &bound: // it names this Server twice
			case route.Broken != "":
				// Without this route, its requests would fall to another that may admit more.
				s.routes = []*policy.Route{&bound}
				s.broken = route.Broken
			case p.Accepted:
				s.routes = append(s.routes, &bound)
			}
		}
	}
}

// carries reports whether a port of a protocol uses routes of a kind.
func carries(p policy.Protocol, kind string) bool {
	if kind == KindGRPCRoute {
		return p == policy.ProtocolGRPC
	}
	return p == policy.ProtocolDetect || p == policy.ProtocolHTTP1 || p == policy.ProtocolHTTP2
}

// sorted joins lists of grants in the order of their names, which decides the one that is reported.
func sorted(lists ...[]*policy.Grant) []*policy.Grant {
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(x, y *policy.Grant) int { return compareRefs(x.Ref, y.Ref) })
	return all
}

func compareRefs(x, y policy.Ref) int {
	return cmp.Or(strings.Compare(x.Name, y.Name), strings.Compare(x.Kind, y.Kind), strings.Compare(x.Group, y.Group))
}
