package compare

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
)

// request holds the conditions that a way (see shapes.go) puts on the request. A clause cannot express all conditions
// of a route, such as regular expressions, so they are approximated from both sides.
type request struct {
	// clause is narrow enough: a probe that satisfies it and has one of queries matches, so probes are generated from
	// it. bound is wide enough: it holds for every request that matches. A nil bound means the same as clause.
	clause, bound policy.Clause
	queries       []string
	// id tells apart conditions that have the same clause.
	id string
}

// addPort adds a port policy as ways: one for each match of a route, and one for each grant of the port or of a match.
func (s *shapes) addPort(side int, set *policy.Set, port uint16, http bool) {
	p := set.Port(port)
	on := policy.Match{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: port}}}
	grant := func(owner string, g *policy.Grant, r request) {
		for _, from := range grantClauses(g, &set.Mesh) {
			// A grant shows only on requests that a route and the other policies allow, as a restriction does.
			if w := s.add(side, set, owner+g.Ref.String(), append(from, on), r); w != nil {
				w.allows = true
				w.restricts = true
				w.shape.grants = owner == ""
			}
		}
	}
	for _, g := range p.Grants {
		grant("", g, request{})
	}
	routes := p.Routes
	if !http {
		return
	} else if len(routes) == 0 {
		routes = []*policy.Route{policy.DefaultRoute()}
	}
	for _, route := range routes {
		for _, r := range requestsOf(route) {
			if w := s.add(side, set, route.Ref.String(), policy.Clause{on}, r); w != nil {
				w.allows = true
				w.restricts = true
				w.shape.route = true
			}
			for _, g := range route.Grants {
				grant(route.Ref.String(), g, r)
			}
		}
	}
}

// reordered reports whether two policies of a port have the same routes in a different order, which breaks ties.
func reordered(a, b *policy.PortPolicy) bool {
	position := map[policy.Ref]int{}
	for i, r := range a.Routes {
		position[r.Ref] = i
	}
	var order []int
	for _, r := range b.Routes {
		if i, ok := position[r.Ref]; ok {
			order = append(order, i)
		}
	}
	return !slices.IsSorted(order)
}

// grantClauses returns the alternative conditions on the client that a grant admits.
func grantClauses(g *policy.Grant, mesh *policy.Mesh) (out []policy.Clause) {
	var identities []policy.Clause
	switch g.Clients {
	case policy.ClientsAll:
		identities = []policy.Clause{nil}
	case policy.ClientsListed:
		names := collect.Map(g.Names, policy.StringValue)
		for _, m := range []policy.Match{
			{Field: policy.FieldPrincipal, Values: g.Principals(mesh)}, {Field: fieldDNS, Values: names},
		} {
			if len(m.Values) > 0 {
				identities = append(identities, policy.Clause{m})
			}
		}
	default:
		identities = []policy.Clause{{{Field: fieldClients, Values: []policy.Value{exact(string(g.Clients))}}}}
	}
	var networks []policy.Clause
	whole := policy.Match{Field: policy.FieldSourceIP}
	for _, n := range g.Networks {
		m := policy.Match{Field: policy.FieldSourceIP, Values: []policy.Value{{Type: policy.Network, Net: n.Net}}}
		for _, x := range n.Except {
			m.Not = append(m.Not, policy.Value{Type: policy.Network, Net: x})
		}
		if m.Not == nil {
			whole.Values = append(whole.Values, m.Values...)
		} else {
			networks = append(networks, policy.Clause{m})
		}
	}
	if whole.Values != nil {
		networks = append(networks, policy.Clause{whole})
	}
	for _, identity := range identities {
		for _, network := range collect.OrZero(networks) {
			out = append(out, slices.Concat(identity, network))
		}
	}
	return out
}

func exact(text string) policy.Value { return policy.Value{Type: policy.Exact, Text: text} }

func prefix(text string) policy.Value { return policy.Value{Type: policy.Prefix, Text: text} }

// requestsOf returns the conditions of each match of a route, for each of its hosts.
func requestsOf(route *policy.Route) (out []request) {
	// Envoy drops the conditions that it cannot evaluate, and denies what the rest match.
	pathBinds := len(route.EnvoyProblems()) == 0
	for _, rule := range route.Rules {
		for _, m := range collect.OrZero(rule.Matches) {
			for _, host := range collect.OrZero(route.Hosts) {
				out = append(out, requestOf(m, host, pathBinds))
			}
		}
	}
	return out
}

// requestOf returns the conditions of one match of a route for one host. pathBinds is false if Envoy may drop a
// condition of the route; a path that is not exact or a prefix then gives no bound.
func requestOf(m policy.RouteMatch, host string, pathBinds bool) request {
	r := request{bound: policy.Clause{}}
	add := func(f policy.Field, key []string, values []policy.Value, bound ...policy.Value) {
		if len(values) > 0 {
			r.clause = append(r.clause, policy.Match{Field: f, Key: key, Values: values})
		}
		if len(bound) > 0 {
			r.bound = append(r.bound, policy.Match{Field: f, Key: key, Values: bound})
		}
	}
	switch v := policy.StringValue(host); {
	case v.Type != policy.Exact:
		add(policy.FieldHost, nil, []policy.Value{v})
	case host != "": // a route ignores the port
		add(policy.FieldHost, nil, []policy.Value{v}, prefix(host))
	}
	if m.RPC != nil {
		m.Method = "POST"
	}
	if m.Method != "" {
		add(policy.FieldMethod, nil, []policy.Value{exact(m.Method)}, exact(m.Method))
	}
	paths, bound := pathsOf(m)
	if !pathBinds && m.Path.Type != policy.Exact && m.Path.Type != policy.Prefix {
		bound = nil
	}
	add(policy.FieldPath, nil, paths, bound...)
	for _, h := range m.Headers {
		if values := examples(h.Value); h.Value.Type == policy.Exact {
			add(policy.FieldHeader, []string{h.Name}, values, values...)
		} else {
			add(policy.FieldHeader, []string{h.Name}, values)
		}
	}
	r.queries = queriesOf(m.Query)
	if m.Path.Type != "" || m.RPC != nil || len(m.Headers)+len(m.Query) > 0 {
		r.id = fmt.Sprintf("%q %v %v", m.Path.Type+m.Path.Text, m.Headers, m.Query)
	}
	if len(r.clause)+len(r.bound) == 0 {
		r.bound = nil
	}
	return r
}

// pathsOf approximates the paths of a route match. Every path that fits paths matches, and every path that matches fits
// bound, unless that is empty.
func pathsOf(m policy.RouteMatch) (paths, bound []policy.Value) {
	switch text := m.Path.Text; {
	case m.RPC != nil:
		service := "/" + cmp.Or(m.RPC.Service, "chancery.Probe") + "/"
		paths = []policy.Value{prefix(service)}
		if m.RPC.Method != "" {
			paths = []policy.Value{exact(service + m.RPC.Method)}
		}
		if m.RPC.Service != "" {
			bound = []policy.Value{prefix(service + m.RPC.Method)}
		}
	case m.Path.Type == policy.Regex:
		paths = slices.DeleteFunc(examples(m.Path),
			func(v policy.Value) bool { return !strings.HasPrefix(v.Text, "/") })
		if re, err := regexp.Compile(strings.TrimPrefix(text, "^")); err == nil {
			literal, _ := re.LiteralPrefix()
			bound = []policy.Value{prefix(literal)}
		}
		if len(paths) == 0 { // such as .*\.php, whose examples need the leading slash
			for _, v := range examples(m.Path) {
				paths = append(paths, exact("/"+v.Text))
			}
		}
	case m.Path.Type == policy.Exact:
		paths = []policy.Value{m.Path}
		bound = paths
	case strings.TrimRight(text, "/") != "":
		text = strings.TrimRight(text, "/")
		paths = []policy.Value{exact(text), prefix(text + "/")}
		bound = paths
	}
	return paths, bound
}

// examples returns an exact value, or examples of a regular expression.
func examples(v policy.Value) []policy.Value {
	if v.Type != policy.Regex {
		return []policy.Value{v}
	}
	return collect.Map(witness.Examples(v.Text), exact)
}

// queriesOf returns query strings that have all the parameters: one with the first example of each, and one for each
// further example.
func queriesOf(parameters []policy.NamedValue) (out []string) {
	first := make([]string, len(parameters))
	rest := make([][]string, len(parameters))
	for i, q := range parameters {
		for j, v := range examples(q.Value) {
			if pair := url.QueryEscape(q.Name) + "=" + url.QueryEscape(v.Text); j == 0 {
				first[i] = pair
			} else {
				rest[i] = append(rest[i], pair)
			}
		}
	}
	if len(first) > 0 {
		out = append(out, strings.Join(first, "&"))
	}
	for i, pairs := range rest {
		for _, pair := range pairs {
			out = append(out, strings.Join(slices.Concat(first[:i], []string{pair}, first[i+1:]), "&"))
		}
	}
	return out
}
