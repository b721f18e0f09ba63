package outbound

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pbnet "github.com/linkerd/linkerd2-proxy-api/go/net"
	pb "github.com/linkerd/linkerd2-proxy-api/go/outbound"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func target(name string, protocols map[uint16]Protocol, addresses ...string) *Target {
	t := &Target{Namespace: "shop", Name: name, Protocols: protocols}
	for _, a := range addresses {
		t.Addresses = append(t.Addresses, netip.MustParseAddr(a))
	}
	return t
}

func spec(ip *pbnet.IPAddress, port uint32) *pb.TrafficSpec {
	return &pb.TrafficSpec{Target: &pb.TrafficSpec_Addr{Addr: &pbnet.TcpAddress{Ip: ip, Port: port}}}
}

func v4(ip uint32) *pbnet.IPAddress { return &pbnet.IPAddress{Ip: &pbnet.IPAddress_Ipv4{Ipv4: ip}} }

func v6(first, last uint64) *pbnet.IPAddress {
	return &pbnet.IPAddress{Ip: &pbnet.IPAddress_Ipv6{Ipv6: &pbnet.IPv6{First: first, Last: last}}}
}

// describe returns the protocols of a policy, with the name that each balances over.
func describe(policy *pb.OutboundPolicy) (text string) {
	p := policy.GetProtocol()
	add := func(protocol string, b *pb.Backend) {
		text += fmt.Sprintf("%s=%s ", protocol, b.GetBalancer().GetDiscovery().GetDst().GetPath())
	}
	for _, r := range slices.Concat(p.GetOpaque().GetRoutes(), p.GetDetect().GetOpaque().GetRoutes()) {
		rule := r.Rules[0]
		if rule.Backends.GetEmpty() != nil && rule.Filters[0].GetForbidden() != nil {
			return "refused"
		}
		add("tcp", rule.Backends.GetFirstAvailable().Backends[0].Backend)
	}
	for _, r := range slices.Concat(p.GetHttp1().GetRoutes(), p.GetDetect().GetHttp1().GetRoutes()) {
		add("h1", r.Rules[0].Backends.GetFirstAvailable().Backends[0].Backend)
	}
	for _, r := range slices.Concat(p.GetHttp2().GetRoutes(), p.GetDetect().GetHttp2().GetRoutes()) {
		add("h2", r.Rules[0].Backends.GetFirstAvailable().Backends[0].Backend)
	}
	return text
}

// newService returns a service whose callers are refused once revoked is set.
func newService() (s *Service, revoked *atomic.Bool) {
	revoked = new(atomic.Bool)
	return &Service{Index: new(Index), ClusterDomain: "example", Check: func(context.Context) func() error {
		return func() error {
			if revoked.Load() {
				return status.Error(codes.PermissionDenied, "revoked")
			}
			return nil
		}
	}}, revoked
}

func TestEachServiceHasABalancer(t *testing.T) {
	s, revoked := newService()
	cart := v4(0x0a600001)
	expect := func(q *pb.TrafficSpec, code codes.Code, want string) {
		t.Helper()
		if got, err := s.Get(t.Context(), q); status.Code(err) != code || describe(got) != want {
			t.Errorf("%v: got %q and %v; want %q and %v", q, describe(got), err, want, code)
		}
	}
	expect(spec(cart, 80), codes.Unavailable, "") // after NotFound, the proxy would send plaintext
	s.Index.Replace(nil)
	expect(spec(cart, 80), codes.NotFound, "")
	s.Index.Replace([]*Target{target("cart", map[uint16]Protocol{
		1: ProtocolOf("linkerd.io/opaque"), 2: ProtocolOf("http"), 3: ProtocolOf("kubernetes.io/h2c"),
		4: ProtocolOf("mysql"), 5: ProtocolOf("HTTP"), 80: Detect,
	}, "10.96.0.1", "fd96::1")})
	const name = "cart.shop.svc.example:"
	for _, ip := range []*pbnet.IPAddress{cart, v6(0xfd96<<48, 1), v6(0, 0xffff0a600001)} {
		expect(spec(ip, 80), codes.OK, "tcp="+name+"80 h1="+name+"80 h2="+name+"80 ")
	}
	expect(spec(cart, 1), codes.OK, "tcp="+name+"1 ")
	expect(spec(cart, 2), codes.OK, "h1="+name+"2 ")
	expect(spec(cart, 3), codes.OK, "h2="+name+"3 ")
	expect(spec(cart, 4), codes.OK, "tcp="+name+"4 ")
	expect(spec(cart, 5), codes.OK, "h1="+name+"5 ")
	expect(spec(cart, 9999), codes.OK, "refused")
	expect(spec(v4(0x0a010001), 80), codes.NotFound, "")
	expect(&pb.TrafficSpec{Target: &pb.TrafficSpec_Authority{Authority: name + "80"}}, codes.NotFound, "")
	for _, bad := range []*pb.TrafficSpec{{}, spec(nil, 80), spec(cart, 0), spec(cart, 65536+80)} {
		expect(bad, codes.InvalidArgument, "")
	}
	revoked.Store(true)
	expect(spec(cart, 80), codes.PermissionDenied, "")
}

func TestTheClusterDomainNeedsNoConfig(t *testing.T) {
	s, _ := newService()
	s.Index.Replace([]*Target{target("cart", map[uint16]Protocol{80: Opaque}, "10.96.0.1")})
	for _, row := range [][3]string{ // the config, the server's address, and the domain
		{"", "chancery-linkerd.chancery.svc.corp.example.:8080", "corp.example"},
		{"", "chancery-linkerd.chancery.svc.corp.example", "corp.example"},
		{"", "chancery-linkerd.chancery.svc.clusterset.local:8080", "cluster.local"},
		{"", "chancery-linkerd.chancery.svc:8080", "cluster.local"},
		{"", "[fd96::1]:8080", "cluster.local"},
		{"own.example", "chancery-linkerd.chancery.svc.corp.example.:8080", "own.example"},
	} {
		s.ClusterDomain = row[0]
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(":authority", row[1]))
		if got, err := s.Get(ctx, spec(v4(0x0a600001), 80)); describe(got) != "tcp=cart.shop.svc."+row[2]+":80 " {
			t.Errorf("%q: got %q and %v", row, describe(got), err)
		}
	}
}

type proxyStream struct {
	grpc.ServerStream
	ctx  context.Context
	sent chan *pb.OutboundPolicy
}

func (s proxyStream) Context() context.Context { return s.ctx }

func (s proxyStream) Send(p *pb.OutboundPolicy) error {
	s.sent <- p
	return nil
}

func TestAWatchFollowsItsAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, revoked := newService()
		http := map[uint16]Protocol{80: HTTP1}
		opaque := map[uint16]Protocol{80: Opaque}
		s.Index.Replace([]*Target{target("cart", http, "10.96.0.1")})
		stream := proxyStream{ctx: t.Context(), sent: make(chan *pb.OutboundPolicy, 9)}
		ended := make(chan error, 1)
		go func() { ended <- s.Watch(spec(v4(0x0a600001), 80), stream) }()
		expect := func(when, want string) {
			t.Helper()
			var got string
			for synctest.Wait(); len(stream.sent) > 0; {
				got += describe(<-stream.sent)
			}
			if got != want {
				t.Errorf("%s: got %q, want %q", when, got, want)
			}
		}
		expect("at first", "h1=cart.shop.svc.example:80 ")
		s.Index.Put(target("cart", http, "10.96.0.1"))
		s.Index.Put(target("other", http, "10.96.0.2"))
		expect("without a change", "")
		s.Index.Put(target("cart", map[uint16]Protocol{81: HTTP1}, "10.96.0.1"))
		expect("without the port", "refused")
		s.Index.Put(target("cart", http, "10.96.0.1"))
		expect("with the port again", "h1=cart.shop.svc.example:80 ")
		s.Index.Drop(target("cart", nil))
		s.Index.Put(target("other", opaque, "10.96.0.2"))
		expect("after the deletion", "")
		s.Index.Put(target("db", opaque, "10.96.0.1"))
		expect("with a new Service", "tcp=db.shop.svc.example:80 ")
		s.Index.Put(target("web", http, "10.96.0.1"))
		s.Index.Drop(target("db", nil))
		expect("with a new Service before the deletion", "h1=web.shop.svc.example:80 ")
		revoked.Store(true)
		time.Sleep(5 * time.Second)
		if expect("after a revocation", ""); len(ended) == 0 || status.Code(<-ended) != codes.PermissionDenied {
			t.Error("the watch of a revoked identity goes on")
		}
	})
}
