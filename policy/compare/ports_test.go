package compare

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

func server(grants []*policy.Grant, routes ...*policy.Route) []policy.PortPolicy {
	return []policy.PortPolicy{{Port: 9000, Ref: policy.Ref{Kind: "Server", Name: "s"}, Grants: grants, Routes: routes}}
}

func grants(g policy.Grant) []*policy.Grant {
	g.Ref.Name = "g"
	if g.Clients == "" {
		g.Clients = policy.ClientsListed
	}
	return []*policy.Grant{&g}
}

func network(cidr string, except ...string) []*policy.Grant {
	n := policy.Subnet{Net: netip.MustParsePrefix(cidr)}
	for _, x := range except {
		n.Except = append(n.Except, netip.MustParsePrefix(x))
	}
	return grants(policy.Grant{Clients: policy.ClientsAll, Networks: []policy.Subnet{n}})
}

func route(name string, m policy.RouteMatch, own []*policy.Grant, hosts ...string) *policy.Route {
	return &policy.Route{Ref: policy.Ref{Kind: "HTTPRoute", Name: name}, Hosts: hosts, Grants: own,
		Rules: []policy.RouteRule{{Matches: []policy.RouteMatch{m}}}}
}

// portChanges returns one line for each change between two lists of port policies.
func portChanges(t *testing.T, before, after []policy.PortPolicy, c policy.Capability) (lines []string) {
	t.Helper()
	mesh := policy.Mesh{TrustDomains: []string{"td"}}
	p := Pair{Workload: cart(workloads.Port{Number: 80}), Old: prepared(t, &policy.Set{Mesh: mesh, Ports: before,
		Peer: policy.PeerModes{Mode: policy.Permissive}})}
	set := *p.Old.Set()
	set.Ports = after
	p.New = prepared(t, &set)
	r, err := Run(t.Context(), []Pair{p}, Options{Own: p.Old.Aliases().Own(), Capability: c})
	if err != nil || len(r.Incomplete) > 0 {
		t.Fatal(err, r)
	}
	for _, c := range r.Changes {
		lines = append(lines, fmt.Sprintf("%d %s%s tls=%t %s;", c.Port, c.Peer, c.DNS, c.TLS, c.Probe.String()))
	}
	return lines
}

func TestPortPolicyChanges(t *testing.T) {
	type match = policy.RouteMatch
	regex := func(s string) policy.Value { return policy.Value{Type: policy.Regex, Text: s} }
	named := func(v policy.Value) []policy.NamedValue { return []policy.NamedValue{{Name: "v", Value: v}} }
	clients := func(c policy.Clients) []*policy.Grant { return grants(policy.Grant{Clients: c}) }
	listed := func(g policy.Grant) []policy.PortPolicy { return server(grants(g)) }
	all := clients(policy.ClientsAll)
	inside := network("10.0.0.0/8")
	// The grant needs an address that no route names.
	on := func(m match, hosts ...string) []policy.PortPolicy {
		return server(inside, route("r", m, nil, hosts...))
	}
	open := route("open", match{Path: prefix("/a")}, all)
	closed := route("closed", match{Path: prefix("/a")}, nil)
	for name, c := range map[string]struct {
		before, after []policy.PortPolicy
		every         string // is in every change
	}{
		"server":       {nil, server(clients(policy.ClientsAuthenticated)), "9000  tls=false"},
		"network":      {server(inside), server(network("10.0.0.0/9")), "source=10.128.0.0;"},
		"exception":    {server(inside), server(network("10.0.0.0/8", "10.3.0.0/16")), "source=10.3.0.0;"},
		"tls":          {server(clients(policy.ClientsTLS)), server(clients(policy.ClientsAuthenticated)), "tls=true"},
		"name":         {listed(policy.Grant{Names: []string{"a.b", "c.b"}}), listed(policy.Grant{Names: []string{"a.b"}}), " c.b "},
		"name suffix":  {listed(policy.Grant{Names: []string{"*.b"}}), listed(policy.Grant{Names: []string{"*.a.b"}}), " chancery-probe.b "},
		"id":           {listed(policy.Grant{IDs: []string{"spiffe://x/y"}}), server(nil), "spiffe://x/y "},
		"namespace":    {listed(policy.Grant{Accounts: []string{"a/*"}}), listed(policy.Grant{Accounts: []string{"a/b"}}), "ns/a/sa/chancery-probe"},
		"first route":  {server(inside), on(match{Method: "GET"}), "CHANCERY / source=10.0.0.0"},
		"host":         {on(match{}, "*.a"), on(match{}, "b.a"), "host=x.a"},
		"path":         {on(match{Path: prefix("/a")}), on(match{Path: exact("/a")}), "GET /a/"},
		"path regex":   {on(match{Path: regex(`/a/\w+`)}), on(match{Path: regex(`/a/\d+`)}), "GET /a/"},
		"alternative":  {on(match{Path: regex(`/(a|bc|de)`)}), on(match{Path: regex(`/(a|bc)`)}), "GET /de "},
		"header":       {on(match{Headers: named(regex("1|2"))}), on(match{Headers: named(exact("1"))}), "v=2"},
		"query":        {on(match{Query: named(exact("1"))}), on(match{Query: named(exact("2"))}), "/?v="},
		"rpc":          {on(match{RPC: &policy.RPC{Service: "S"}}), on(match{RPC: &policy.RPC{Service: "S", Method: "M"}}), "POST /S/x"},
		"route grant":  {server(nil, open), server(nil, route("open", match{Path: prefix("/a")}, inside)), "GET /a"},
		"route steals": {server(nil, open), server(nil, open, route("b", match{Path: prefix("/a/b")}, nil)), "GET /a/b"},
		"route order":  {server(nil, open, closed), server(nil, closed, open), " /a"},
		"grant on routes": {on(match{Path: exact("/p"), Query: named(exact("1"))}),
			server(nil, route("r", match{Path: exact("/p"), Query: named(exact("1"))}, nil)), "/p?v=1 source=10.0.0.0"},
	} {
		for _, capability := range []policy.Capability{policy.HTTP, policy.Linkerd} {
			for _, sides := range [][2][]policy.PortPolicy{{c.before, c.after}, {c.after, c.before}} {
				lines := portChanges(t, sides[0], sides[1], capability)
				if text := strings.Join(lines, "\n"); len(lines) == 0 || strings.Count(text, c.every) != len(lines) {
					t.Errorf("%s on %s: want %q in each of:\n%s", name, capability, c.every, text)
				}
			}
		}
	}
}

func TestLinkerdMatchesWhatEnvoyCannot(t *testing.T) {
	on := func(expr string) []policy.PortPolicy {
		query := []policy.NamedValue{{Name: "q", Value: policy.Value{Type: policy.Regex, Text: expr}}}
		return server(grants(policy.Grant{Clients: policy.ClientsAll}), route("r", policy.RouteMatch{Query: query}, nil))
	}
	if got := portChanges(t, on("a|b c"), on("a"), policy.Linkerd); len(got) == 0 || !strings.Contains(got[0], "?q=b+c") {
		t.Errorf("Linkerd: %q", got)
	}
	if got := portChanges(t, on("a|b c"), on("a"), policy.HTTP); len(got) > 0 {
		t.Errorf("Envoy denies both: %q", got)
	}
}
