// Package outbound tells Linkerd proxies which addresses are Services, as io.linkerd.proxy.outbound.OutboundPolicies.
//
// A proxy asks the same server for inbound and outbound policies. Without an outbound policy, it dials a Service's
// cluster IP in plaintext. So each Service gets a policy that balances over the endpoints from Linkerd's destination
// service, which also names their identities. For any other address, the proxy follows that service by itself.
package outbound

import (
	"context"
	"encoding/binary"
	"math"
	"net/netip"
	"strings"
	"time"

	pb "github.com/linkerd/linkerd2-proxy-api/go/outbound"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// recheckInterval is how often the caller of a watch is authenticated again.
const recheckInterval = 2 * time.Second

// Service implements OutboundPolicies.
type Service struct {
	pb.UnimplementedOutboundPoliciesServer

	Index *Index
	// ClusterDomain is the DNS domain of Services. If it is empty, see clusterDomain.
	ClusterDomain string
	// Check returns a function that authenticates a call, and may be called repeatedly. Its error is a gRPC status.
	Check func(context.Context) func() error
}

// Get returns an address's current policy.
func (s *Service) Get(ctx context.Context, spec *pb.TrafficSpec) (*pb.OutboundPolicy, error) {
	if err := s.Check(ctx)(); err != nil {
		return nil, err
	}
	address, t, _, err := s.lookup(spec)
	if err != nil {
		return nil, err
	}
	return encode(t, address.Port(), s.clusterDomain(ctx)), nil
}

// Watch sends an address's policy, and again whenever its Service changes. A deleted Service keeps its policy until
// another has the address: an error would stop the proxy's updates for good.
func (s *Service) Watch(spec *pb.TrafficSpec, stream pb.OutboundPolicies_WatchServer) error {
	ctx := stream.Context()
	check := s.Check(ctx)
	if err := check(); err != nil {
		return err
	}
	address, t, changed, err := s.lookup(spec)
	tick := time.Tick(recheckInterval)
	for sent := (*Target)(nil); err == nil; err = check() {
		if t != nil && t != sent {
			if err := stream.Send(encode(t, address.Port(), s.clusterDomain(ctx))); err != nil {
				return err
			}
			sent = t
		}
		select {
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-tick:
		case <-changed:
			t, _, changed = s.Index.find(address.Addr())
		}
	}
	return err
}

// clusterDomain returns the domain that Linkerd's destination service expects in the names of Services. Unless it is
// configured, it is that of the Service through which the proxy calls. A wrong one misleads only that proxy.
func (s *Service) clusterDomain(ctx context.Context) string {
	if s.ClusterDomain != "" {
		return s.ClusterDomain
	}
	for _, authority := range metadata.ValueFromIncomingContext(ctx, ":authority") {
		host, _, _ := strings.Cut(authority, ":")
		_, domain, _ := strings.Cut(strings.TrimSuffix(host, "."), ".svc.")
		if domain != "" && domain != "clusterset.local" { // that is the domain of Services imported from other clusters
			return domain
		}
	}
	return "cluster.local"
}

// lookup returns the Service of a request. Proxies retry after Unavailable, but not after NotFound.
func (s *Service) lookup(spec *pb.TrafficSpec) (_ netip.AddrPort, _ *Target, changed <-chan struct{}, _ error) {
	address, err := parseSpec(spec)
	if err != nil {
		return address, nil, nil, err
	}
	t, filled, changed := s.Index.find(address.Addr())
	switch {
	case !filled:
		err = status.Error(codes.Unavailable, "the cluster's Services have not been read yet")
	case t == nil:
		err = status.Errorf(codes.NotFound, "no Service has the address %s", address.Addr())
	}
	return address, t, changed, err
}

func parseSpec(spec *pb.TrafficSpec) (none netip.AddrPort, _ error) {
	ip := spec.GetAddr().GetIp()
	port := spec.GetAddr().GetPort()
	switch {
	case spec.GetAuthority() != "": // from an ingress or a gateway, which then balances over that name by itself
		return none, status.Error(codes.NotFound, "only addresses have outbound policies")
	case ip.GetIp() == nil:
		return none, status.Error(codes.InvalidArgument, "the target has no IP address")
	case port == 0 || port > math.MaxUint16:
		return none, status.Errorf(codes.InvalidArgument, "port %d is out of range (1-65535)", port)
	}
	raw := binary.BigEndian.AppendUint32(nil, ip.GetIpv4())
	if v6 := ip.GetIpv6(); v6 != nil {
		raw = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, v6.GetFirst()), v6.GetLast())
	}
	a, _ := netip.AddrFromSlice(raw)
	return netip.AddrPortFrom(a.Unmap(), uint16(port)), nil
}
