package policy

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// PortPolicy controls access to one port: a client needs a grant of the port, or of the route that its request matches.
// It applies in addition to the set's Authorizations, and both must allow a request.
type PortPolicy struct {
	// Port is 0 for all ports that have no policy of their own.
	Port uint16 `json:"port,omitempty"`
	// Ref is the object that selects the port, or a default.
	Ref      Ref      `json:"ref"`
	Protocol Protocol `json:"protocol,omitempty"`
	// Grants apply to connections and to every route. The first that matches is reported.
	Grants []*Grant `json:"grants,omitempty"`
	// Routes are in tie-breaking order. If there are any, an HTTP request must match one.
	Routes []*Route `json:"routes,omitempty"`
	// Broken is why the port is closed although its objects may mean otherwise.
	Broken string `json:"broken,omitempty"`
}

// Protocol is what a port is declared to speak.
type Protocol string

// Protocols. Opaque and TLS ports have no routes.
const (
	ProtocolDetect Protocol = ""
	ProtocolHTTP1  Protocol = "HTTP/1"
	ProtocolHTTP2  Protocol = "HTTP/2"
	ProtocolGRPC   Protocol = "gRPC"
	ProtocolOpaque Protocol = "opaque"
	ProtocolTLS    Protocol = "TLS"
)

// Grant admits the clients that are in one of its networks and also authenticate as it requires.
type Grant struct {
	Ref Ref `json:"ref"`
	// Networks is empty for all addresses.
	Networks []Subnet `json:"networks,omitempty"`
	Clients  Clients  `json:"clients"`
	// For ClientsListed, one entry of these must match. Names are DNS identities, exact or *.SUFFIX. IDs are SPIFFE
	// IDs. Accounts are local service accounts: NAMESPACE/NAME, NAMESPACE/* or */*.
	Names    []string `json:"names,omitempty"`
	IDs      []string `json:"ids,omitempty"`
	Accounts []string `json:"accounts,omitempty"`
}

// Subnet is a network with exceptions.
type Subnet struct {
	Net    netip.Prefix   `json:"net"`
	Except []netip.Prefix `json:"except,omitempty"`
}

// Clients is the authentication that a Grant requires.
type Clients string

// Kinds of clients.
const (
	ClientsAll           Clients = "all"
	ClientsTLS           Clients = "tls"           // with or without a certificate
	ClientsAuthenticated Clients = "authenticated" // any verified identity
	ClientsListed        Clients = "listed"
)

// KindDefault is the Ref.Kind of a port policy, route or grant that comes from no object.
const KindDefault = "default"

// Names of default routes and grants that enforcers treat specially.
const (
	// DefaultAudit is the grant that admits everyone else, and has them logged.
	DefaultAudit = "audit"
	// DefaultProbe is the route of a pod's HTTP probes, and its grant.
	DefaultProbe = "probe"
)

// Default returns the Ref of a default.
func Default(name string) Ref { return Ref{Kind: KindDefault, Name: name} }

// Localhost returns the implicit last grant of every port.
func Localhost() *Grant { return localhost }

// DefaultRoute returns the route that matches every request.
func DefaultRoute() *Route { return defaultRoute }

var (
	localhost = &Grant{Ref: Default("localhost"), Clients: ClientsAll, Networks: []Subnet{
		{Net: netip.MustParsePrefix("127.0.0.1/32")}, {Net: netip.MustParsePrefix("::1/128")},
	}}
	defaultRoute = &Route{Ref: Default("default"), Rules: []RouteRule{{}}}
	// openPort, with its reference, is the policy of a port that has none: it admits every client.
	openRef  = Default("all-unauthenticated")
	openPort = &PortPolicy{
		Ref: openRef, Grants: []*Grant{{Ref: openRef, Clients: ClientsAll}}, Routes: []*Route{defaultRoute},
	}
)

// Port returns the policy of a port. In a set without one, that is the default all-unauthenticated.
func (s *Set) Port(port uint16) *PortPolicy {
	if i := s.portIndex(port); i >= 0 {
		return &s.Ports[i]
	}
	return openPort
}

// portIndex returns the index in Ports of a port's policy, or -1.
func (s *Set) portIndex(port uint16) int {
	i, found := slices.BinarySearchFunc(s.Ports, port, func(p PortPolicy, port uint16) int {
		return int(p.Port) - int(port)
	})
	switch {
	case found:
		return i
	case len(s.Ports) > 0 && s.Ports[0].Port == 0:
		return 0
	}
	return -1
}

// Open reports whether the grant admits every client.
func (g *Grant) Open() bool { return g.Clients == ClientsAll && len(g.Networks) == 0 }

// Covers reports whether an address is in the grant's networks. An unknown address is only in "all addresses".
func (g *Grant) Covers(a netip.Addr) bool {
	for _, n := range g.Networks {
		if n.Net.Contains(a) && !slices.ContainsFunc(n.Except, func(x netip.Prefix) bool { return x.Contains(a) }) {
			return true
		}
	}
	return len(g.Networks) == 0
}

// Principals returns the grant's IDs and Accounts as values of FieldPrincipal, in every local trust domain.
func (g *Grant) Principals(m *Mesh) []Value {
	var out []Value
	local := func(kind, path string) {
		for _, d := range m.TrustDomains {
			out = append(out, Value{Type: kind, Text: d + "/" + path})
		}
	}
	for _, id := range g.IDs {
		id = strings.TrimPrefix(id, scheme)
		if domain, path, ok := strings.Cut(id, "/"); ok && slices.Contains(m.TrustDomains, domain) {
			local(Exact, path)
		} else {
			out = append(out, Value{Type: Exact, Text: id})
		}
	}
	for _, a := range g.Accounts {
		switch namespace, name, _ := strings.Cut(a, "/"); {
		case namespace == "*":
			local(Prefix, "ns/")
		case name == "*":
			local(Prefix, "ns/"+namespace+"/sa/")
		default:
			local(Exact, "ns/"+namespace+"/sa/"+name)
		}
	}
	return out
}

func checkPorts(ports []PortPolicy) error {
	for i := range ports {
		p := &ports[i]
		if i > 0 && p.Port <= ports[i-1].Port {
			return fmt.Errorf("policy set: ports[%d] is out of order", i)
		}
		if err := p.check(); err != nil {
			return fmt.Errorf("policy set: port %d (%s): %w", p.Port, p.Ref, err)
		}
	}
	return nil
}

func (p *PortPolicy) check() error {
	switch p.Protocol {
	case ProtocolDetect, ProtocolHTTP1, ProtocolHTTP2, ProtocolGRPC, ProtocolOpaque, ProtocolTLS:
	default:
		return fmt.Errorf("unknown protocol %.80q", string(p.Protocol))
	}
	for _, r := range p.Routes {
		if r == nil {
			return errors.New("a route is null")
		}
		if err := errors.Join(r.check(), checkGrants(r.Grants)); err != nil {
			return fmt.Errorf("%s: %w", r.Ref, err)
		}
	}
	return checkGrants(p.Grants)
}

func checkGrants(grants []*Grant) error {
	invalid := func(n netip.Prefix) bool { return !n.IsValid() }
	for _, g := range grants {
		switch {
		case g == nil:
			return errors.New("a grant is null")
		case !slices.Contains([]Clients{ClientsAll, ClientsTLS, ClientsAuthenticated, ClientsListed}, g.Clients):
			return fmt.Errorf("%s: unknown kind of clients %.80q", g.Ref, string(g.Clients))
		case slices.ContainsFunc(g.Names, func(n string) bool { return strings.TrimPrefix(n, "*") == "" }):
			return fmt.Errorf("%s: empty DNS identity", g.Ref)
		}
		for _, n := range g.Networks {
			if invalid(n.Net) || slices.ContainsFunc(n.Except, invalid) {
				return fmt.Errorf("%s: a network has no address", g.Ref)
			}
		}
	}
	return nil
}
