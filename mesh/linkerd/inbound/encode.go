package inbound

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"strings"
	"time"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"github.com/linkerd/linkerd2-proxy-api/go/meta"
	pbnet "github.com/linkerd/linkerd2-proxy-api/go/net"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// detectTimeout is how long a proxy waits for a client's first bytes before it treats the connection as opaque.
const detectTimeout = 10 * time.Second

// encoder converts port policies to Linkerd's wire types.
type encoder struct {
	settings linkerd.Settings
	mesh     *policy.Mesh
}

// server converts the policy of one port.
func (e encoder) server(p *policy.PortPolicy) *pb.Server {
	protocol := &pb.ProxyProtocol{}
	switch p.Protocol {
	case policy.ProtocolHTTP1:
		protocol.Kind = &pb.ProxyProtocol_Http1_{Http1: &pb.ProxyProtocol_Http1{Routes: collect.Map(p.Routes, e.httpRoute)}}
	case policy.ProtocolHTTP2:
		protocol.Kind = &pb.ProxyProtocol_Http2_{Http2: &pb.ProxyProtocol_Http2{Routes: collect.Map(p.Routes, e.httpRoute)}}
	case policy.ProtocolGRPC:
		protocol.Kind = &pb.ProxyProtocol_Grpc_{Grpc: &pb.ProxyProtocol_Grpc{Routes: collect.Map(p.Routes, e.grpcRoute)}}
	case policy.ProtocolOpaque:
		protocol.Kind = &pb.ProxyProtocol_Opaque_{Opaque: &pb.ProxyProtocol_Opaque{}}
	case policy.ProtocolTLS:
		protocol.Kind = &pb.ProxyProtocol_Tls_{Tls: &pb.ProxyProtocol_Tls{}}
	default:
		protocol.Kind = &pb.ProxyProtocol_Detect_{Detect: &pb.ProxyProtocol_Detect{
			Timeout: durationpb.New(detectTimeout), HttpRoutes: collect.Map(p.Routes, e.httpRoute),
		}}
	}
	return &pb.Server{Protocol: protocol, Authorizations: collect.Map(p.Grants, e.authz), Labels: labels(p.Ref)}
}

func labels(r policy.Ref) map[string]string {
	return map[string]string{"group": r.Group, "kind": strings.ToLower(r.Kind), "name": r.Name}
}

func metadata(r policy.Ref, kind string) *meta.Metadata {
	if r.Kind == policy.KindDefault {
		return &meta.Metadata{Kind: &meta.Metadata_Default{Default: r.Name}}
	}
	return &meta.Metadata{Kind: &meta.Metadata_Resource{Resource: &meta.Resource{Group: r.Group, Kind: kind,
		Name: r.Name}}}
}

var allNetworks = []policy.Subnet{{Net: netip.MustParsePrefix("0.0.0.0/0")}, {Net: netip.MustParsePrefix("::/0")}}

// authz converts a grant. A grant without networks applies to all.
func (e encoder) authz(g *policy.Grant) *pb.Authz {
	networks := g.Networks
	if len(networks) == 0 {
		networks = allNetworks
	}
	return &pb.Authz{
		Metadata: metadata(g.Ref, strings.ToLower(g.Ref.Kind)), Labels: labels(g.Ref), Authentication: e.authn(g),
		Networks: collect.Map(networks, func(n policy.Subnet) *pb.Network {
			return &pb.Network{Net: network(n.Net), Except: collect.Map(n.Except, network)}
		}),
	}
}

func network(n netip.Prefix) *pbnet.IPNetwork {
	ip := &pbnet.IPAddress{}
	b := n.Addr().AsSlice()
	if n.Addr().Is4() {
		ip.Ip = &pbnet.IPAddress_Ipv4{Ipv4: binary.BigEndian.Uint32(b)}
	} else {
		ip.Ip = &pbnet.IPAddress_Ipv6{Ipv6: &pbnet.IPv6{First: binary.BigEndian.Uint64(b),
			Last: binary.BigEndian.Uint64(b[8:])}}
	}
	return &pbnet.IPNetwork{Ip: ip, PrefixLen: uint32(n.Bits())}
}

func (e encoder) authn(g *policy.Grant) *pb.Authn {
	tls := &pb.Authn_PermitMeshTLS{}
	switch g.Clients {
	case policy.ClientsAll:
		return &pb.Authn{Permit: &pb.Authn_Unauthenticated{Unauthenticated: &pb.Authn_PermitUnauthenticated{}}}
	case policy.ClientsTLS:
		tls.Clients = &pb.Authn_PermitMeshTLS_Unauthenticated{Unauthenticated: &pb.Authn_PermitUnauthenticated{}}
	default:
		tls.Clients = &pb.Authn_PermitMeshTLS_Identities{Identities: e.identities(g)}
	}
	return &pb.Authn{Permit: &pb.Authn_MeshTLS{MeshTLS: tls}}
}

// identities returns the clients that a grant admits. It lists a local account under both its SPIFFE ID and its Linkerd
// name, because the proxy sees only a certificate's first. The protocol has no pattern for SPIFFE IDs, so wildcards
// cover DNS names only.
func (e encoder) identities(g *policy.Grant) *pb.Authn_PermitMeshTLS_PermitClientIdentities {
	out := &pb.Authn_PermitMeshTLS_PermitClientIdentities{}
	if g.Clients == policy.ClientsAuthenticated {
		out.Suffixes = []*pb.IdentitySuffix{{}} // the empty suffix matches every name
	}
	var names []string
	for _, name := range g.Names {
		if suffix, wild := strings.CutPrefix(name, "*."); wild {
			out.Suffixes = append(out.Suffixes, &pb.IdentitySuffix{Parts: strings.Split(suffix, ".")})
		} else {
			names = append(names, name)
		}
	}
	for _, v := range g.Principals(e.mesh) {
		if v.Type != policy.Exact {
			continue
		}
		names = append(names, "spiffe://"+v.Text)
		p := strings.Split(v.Text, "/") // DOMAIN/ns/NAMESPACE/sa/ACCOUNT
		isAccount := len(p) == 5 && p[1] == "ns" && p[3] == "sa"
		if isAccount && slices.Contains(e.mesh.TrustDomains, p[0]) && !strings.Contains(p[2], ".") {
			names = append(names, e.settings.Name(p[2], p[4]))
		}
	}
	out.Identities = collect.Map(collect.Distinct(names),
		func(name string) *pb.Identity { return &pb.Identity{Name: name} })
	return out
}
