package route

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/istioworkload"
)

// Protocols of a Hop.
const (
	TCP         = "TCP"
	HBONE       = "HBONE"
	DoubleHBONE = "double HBONE"
)

const hbonePort = 15008

// Hop is one outcome of a connection.
type Hop struct {
	// Share is the fraction of connections with this outcome.
	Share float64
	// Error says why they fail. The other fields are then empty.
	Error string
	// Workload is the selected endpoint or waypoint; nil for an unknown destination.
	Workload *istioworkload.Workload
	Waypoint bool
	Protocol string
	// Address is dialed. With DoubleHBONE it is the network gateway's.
	Address string
	// Authority is the destination named in the tunnel.
	Authority string
	// Identities are those accepted from the far end of the tunnel.
	Identities []string
}

// Result explains a selection.
type Result struct {
	Steps []string
	Hops  []Hop
}

// trace follows the connections of one client to one address, and collects the Result.
type trace struct {
	*State
	Result
	from *istioworkload.Workload
	to   netip.AddrPort
}

// Route returns what happens to a workload's connections to an address.
func (s *State) Route(from *istioworkload.Workload, to netip.AddrPort) Result {
	t := &trace{State: s, from: from, to: to}
	switch w, service := s.at(from.Network, from.Namespace, to.Addr()); {
	case service != nil:
		t.toService(service)
	case w != nil:
		t.toWorkload(w)
	default:
		t.step("%s is not a known service or workload", to.Addr())
		t.passthrough()
	}
	return t.Result
}

func (t *trace) step(format string, args ...any) {
	t.Steps = append(t.Steps, fmt.Sprintf(format, args...))
}

func (t *trace) fail(share float64, format string, args ...any) {
	t.Hops = append(t.Hops, Hop{Share: share, Error: fmt.Sprintf(format, args...)})
}

func (t *trace) passthrough() {
	t.Hops = append(t.Hops, Hop{Share: 1, Protocol: TCP, Address: t.to.String()})
}

func (t *trace) toService(s *istioworkload.Service) {
	within := ""
	if scope, stated := Scope(s); !stated {
		t.step("%s is service %s, which has no scope", t.to.Addr(), s.Hostname)
	} else {
		t.step("%s is service %s, whose scope is %s", t.to.Addr(), s.Hostname, scope)
		within = " within scope " + scope.String()
	}
	total := 0.0
	for _, w := range s.WeightedWaypoints {
		total += float64(w.Weight)
	}
	switch {
	case total > 0:
		for _, w := range s.WeightedWaypoints {
			if w.Weight > 0 {
				t.toWaypoint(w.Destination, s, float64(w.Weight)/total, within)
			}
		}
	case s.Waypoint != nil:
		t.toWaypoint(s.Waypoint, s, 1, within)
	case s.GetLoadBalancing().GetMode() == istioworkload.LoadBalancing_PASSTHROUGH:
		t.passthrough()
	default:
		choices := t.balance(s, uint32(t.to.Port()), false)
		if choices == nil {
			t.fail(1, "service %s has no eligible endpoint for port %d%s", s.Hostname, t.to.Port(), within)
		}
		for _, c := range choices {
			t.connect(c, s, s, false)
		}
	}
}

func (t *trace) toWorkload(w *istioworkload.Workload) {
	t.step("%s is workload %s; no service's scope applies", t.to.Addr(), w.Uid)
	if w.Waypoint != nil {
		if !t.isClient(w.Waypoint) {
			t.toWaypoint(w.Waypoint, nil, 1, " on the client's network")
			return
		}
		t.step("the client is its waypoint")
	}
	t.connect(choice{w, uint32(t.to.Port()), 1}, nil, nil, false)
}

// isClient reports whether the client is an endpoint of a waypoint.
func (t *trace) isClient(g *istioworkload.GatewayAddress) bool {
	w, s, _ := t.resolve(g)
	return w == t.from || (s != nil && t.from.Services[key(s)] != nil && healthy(s, t.from))
}

// endpoints returns the choices behind a reference to a gateway, and its service if it has one.
func (t *trace) endpoints(g *istioworkload.GatewayAddress, waypoint bool) ([]choice, *istioworkload.Service) {
	switch w, s, _ := t.resolve(g); {
	case w != nil:
		return []choice{{w, g.HboneMtlsPort, 1}}, nil
	case s != nil:
		return t.balance(s, g.HboneMtlsPort, waypoint), s
	}
	return nil, nil
}

// toWaypoint adds the hops for the share of the connections that must pass waypoint g. target is the service that the
// client addressed, or nil for a workload. within ends the error message if the waypoint has no eligible endpoint.
func (t *trace) toWaypoint(g *istioworkload.GatewayAddress, target *istioworkload.Service, share float64,
	within string) {
	_, _, name := t.resolve(g)
	t.step("%.4g%% of connections must pass waypoint %s", 100*share, name)
	if strings.HasSuffix(name, ".waypoint.internal") || strings.HasSuffix(name, ".canary.internal") {
		t.step("it has only the waypoint's pods in the clusters where the service has a ready endpoint")
	}
	choices, of := t.endpoints(g, true)
	if choices == nil && of == nil {
		t.fail(share, "waypoint %s is not published: check its Gateway, Service and allowed namespaces", name)
	} else if choices == nil {
		t.fail(share, "waypoint %s has no eligible endpoint%s", name, within)
	}
	for _, c := range choices {
		c.share *= share
		t.connect(c, of, target, true)
	}
}

// connect adds the hop to endpoint c of the service of. target is the service that the client addressed, which differs
// from of if c is a waypoint. Either may be nil.
func (t *trace) connect(c choice, of, target *istioworkload.Service, waypoint bool) {
	hop := Hop{Share: c.share, Workload: c.Workload, Waypoint: waypoint, Protocol: HBONE}
	identity := "spiffe://" + c.TrustDomain + "/ns/" + c.Namespace + "/sa/" + c.ServiceAccount
	hop.Identities = append(slices.Clone(of.GetSubjectAltNames()), identity)
	switch {
	case c.Network != t.from.Network && target != nil:
		var gateways []choice
		if c.NetworkGateway != nil {
			gateways, _ = t.endpoints(c.NetworkGateway, false)
		}
		if gateways == nil {
			t.fail(c.share, "%s is on network %q, which has no gateway", c.Uid, c.Network)
			return
		}
		hop.Protocol = DoubleHBONE
		hop.Address = t.address(gateways[0].Workload, gateways[0].port)
		hop.Authority = fmt.Sprintf("%s:%d", target.Hostname, t.to.Port())
		hop.Identities = of.GetSubjectAltNames()
	case waypoint:
		hop.Address = t.address(c.Workload, c.port)
		hop.Authority = t.to.String()
	case c.TunnelProtocol == istioworkload.TunnelProtocol_HBONE:
		hop.Address = t.address(c.Workload, hbonePort)
		hop.Authority = t.address(c.Workload, c.port)
	default:
		hop.Protocol = TCP
		hop.Address = t.address(c.Workload, c.port)
		hop.Identities = nil
	}
	if hop.Address == "" {
		t.fail(c.share, "%s has no address", c.Uid)
		return
	}
	t.Hops = append(t.Hops, hop)
}

// address returns a workload's address, preferably of the destination's IP family, or "".
func (t *trace) address(w *istioworkload.Workload, port uint32) (text string) {
	for _, a := range w.Addresses {
		ip, _ := netip.AddrFromSlice(a)
		if text == "" || ip.Is4() == t.to.Addr().Is4() {
			text = netip.AddrPortFrom(ip, uint16(port)).String()
		}
	}
	if text == "" && w.Hostname != "" {
		return fmt.Sprintf("%s:%d", w.Hostname, port)
	}
	return text
}
