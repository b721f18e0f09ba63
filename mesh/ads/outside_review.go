package ads

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// This file decides whether an open connection to the outside is still allowed; outside_closing.go closes it if not. A
// report shows only part of how the proxy routed a connection, so each doubt is resolved in favor of keeping it.

// connection is what a report shows of an open connection or request to the outside.
type connection struct {
	dialed, upstream netip.AddrPort // what the client dialed, and where the proxy connected
	cluster, backend string         // Envoy's cluster, and the backendTag of the endpoint
	// name is the Host or, with tls, the server name. It is empty if the proxy has read neither.
	name  string
	tls   bool
	peers []*peerName // the client's SANs, at Kuma's egress
}

type peerName = datav3.TLSProperties_CertificateProperties_SubjectAltName

func connectionOf(e *datav3.AccessLogCommon) *connection {
	c := &connection{
		dialed: addrPortOf(e.GetDownstreamLocalAddress()), upstream: addrPortOf(e.GetUpstreamRemoteAddress()),
		cluster: e.GetUpstreamCluster(), backend: e.GetCustomTags()[backendTag], tls: e.GetTlsProperties() != nil,
		peers: e.GetTlsProperties().GetPeerCertificateProperties().GetSubjectAltName(),
	}
	var state wrapperspb.StringValue
	_ = e.GetFilterStateObjects()[hostState].UnmarshalTo(&state) // on an error the name stays empty
	host, _, _ := strings.Cut(state.Value, ":")
	host = strings.TrimSuffix(host, ".")
	c.name = strings.ToLower(cmp.Or(e.GetTlsProperties().GetTlsSniHostname(), host))
	return c
}

// mayAllow is false only if the proxy would certainly refuse the connection now, whatever admitted it before.
func (s *stream) mayAllow(c *connection) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := &s.inputs
	outside := &s.config.outside
	review := connectionReview{client: in.client, outside: outside}
	configured := outside.ports != nil && s.waitsFor == ""
	connected := c.upstream.Port() != 0 // a resolvedCluster tries that port while it waits for DNS
	if !configured || !c.dialed.IsValid() || !connected {
		return true
	}
	m := s.server.catalog.find(in.client.Namespace, c.dialed)
	// Only the catalog's version is needed, so the predicate selects no entry.
	latest, _ := s.server.catalog.entries.SinceWhere(s.version, func(string) bool { return false })
	switch backend, atEgress := strings.CutPrefix(c.cluster, egressPrefix); {
	case latest.Version != s.version: // the inputs are older than m, so the two may contradict each other
		return true
	case atEgress:
		return egressAllows(in, backend, c.peers)
	case !in.proxy.captured():
		d, port := in.explicitAt(c.dialed)
		return d != nil && review.permits(d, port, c)
	case m.pending:
		// The proxy does not request an address that it dialed before the mesh used that range.
		if d := s.demand; d != nil && d.pending+len(d.unbuilt) < maxUnbuiltTargets && d.touch(c.dialed, false) {
			notify.Wake(s.wake)
		}
		return true
	case outside.passthrough && c.cluster == passthroughCluster:
		return true
	case m.known():
		return m.entry == nil || !isOutside(m.entry.destination) || review.permits(m.entry.destination, m.port, c)
	}
	return review.mayOpen(m, c)
}

// connectionReview judges a client's connections by the destinations outside the mesh that its proxy has.
type connectionReview struct {
	client  mesh.Client
	outside *outsidePorts
}

// mayOpen reports whether a destination may still open an address that is not in the catalog. It tries them in the
// order of namedHosts.reader and outsideClusters: names, subnets, TCP hosts.
func (r *connectionReview) mayOpen(m match, c *connection) bool {
	p := cmp.Or(r.outside.ports[m.port], new(outsidePort))
	// otherProtocol holds for a TLS connection to a destination whose port is declared as HTTP.
	otherProtocol := func(d *mesh.Destination) bool { return c.tls && portOf(d, p.number).Protocol != mesh.TCP }
	byName := collect.Find(p.names, func(d *mesh.Destination) bool {
		malformed := c.name == "-" && c.cluster == clusterName(d.Name, p.number) // see requestHost
		skipped := d.OnlyRefuses() || (otherProtocol(d) && d.External == nil)
		return !skipped && (malformed || mesh.MatchesHost(d.DialedName(), c.name))
	})
	if byName != nil && otherProtocol(byName) {
		return r.outside.passthrough
	}
	if d := cmp.Or(byName, p.subnetOf(m)); d != nil {
		return r.permits(d, p.number, c)
	}
	// A resolvedCluster reports a destination's name, which has the host as a segment and changes if the entry moves.
	viaResolved := strings.Contains(c.backend, "/")
	sameHost := func(d *mesh.Destination) bool {
		host := cmp.Or(outsideOf(d).Name, d.DialedName())
		return host == c.name || strings.Contains(c.backend+"/", "/"+host+"/")
	}
	candidates := p.resolved
	if c.name == "" { // the client may have sent a name to a listener that reads none
		candidates = slices.Concat(p.resolved, p.names)
	}
	// If the proxy connected to the dialed address itself, the report names no host, and any candidate may have that
	// address.
	byAddress := strings.HasPrefix(c.cluster, innerPrefix) && c.dialed.Addr() == c.upstream.Addr()
	hostUnknown := !viaResolved && (byAddress || c.cluster == passthroughCluster)
	return r.outside.passthrough || slices.ContainsFunc(candidates, func(d *mesh.Destination) bool {
		stillOpen := sameHost(d) && d.Permits(r.client, p.number, "")
		return stillOpen || (hostUnknown && r.mayReach(d, p.number, c.upstream))
	})
}

// permits reports whether the client may use a destination for a connection. If the reported Kuma backend no longer
// exists, it may only have been renamed, so the upstream address decides.
func (r *connectionReview) permits(d *mesh.Destination, port uint16, c *connection) bool {
	used := func(b mesh.Backend) bool { return b.Name == c.backend }
	if x := d.External; x != nil && !x.ByAddress && !slices.ContainsFunc(x.Backends, used) {
		return r.mayReach(d, port, c.upstream)
	}
	return d.Permits(r.client, port, c.backend)
}

// mayReach reports whether an endpoint that the client may use can have an address. An endpoint with a host name may
// have any address, because only the proxy resolves names.
func (r *connectionReview) mayReach(d *mesh.Destination, port uint16, a netip.AddrPort) bool {
	return slices.ContainsFunc(portOf(d.For(r.client), port).Endpoints, func(e mesh.Endpoint) bool {
		ip, _ := netip.ParseAddr(e.Address)
		possible := e.Port == a.Port() && (!ip.IsValid() || ip == a.Addr())
		return possible && d.Permits(r.client, port, e.Backend)
	})
}

// egressAllows reports whether a peer of Kuma's egress may use a backend.
func egressAllows(in *proxyInputs, backend string, peers []*peerName) bool {
	for d, b := range in.egressBackends {
		allowed := func(name *peerName) bool { return !b.DecideAtEgress(name.GetUri()).Deny }
		if b.Name == backend && (d.External.Report || slices.ContainsFunc(peers, allowed)) {
			return true
		}
	}
	return false
}
