package ads

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	forwardv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/clusters/dynamic_forward_proxy/v3"
	cachev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/dynamic_forward_proxy/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	overridev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/override_host/v3"
	randomv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/random/v3"
	subsetv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/subset/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// Envoy resolves the hosts outside the mesh, because only it has the pod's view of DNS.
const (
	// keepResolved is how long Envoy keeps resolving a host after its last use.
	keepResolved = time.Minute
	maxResolved  = 10_000
)

// familyOf returns the address family that Envoy resolves, given the pod's IP addresses. It prefers IPv4 if the pod has
// both families, or if its addresses are unknown.
func familyOf(ips ...netip.Addr) clusterv3.Cluster_DnsLookupFamily {
	switch v4 := slices.ContainsFunc(ips, netip.Addr.Is4); {
	case v4 == slices.ContainsFunc(ips, netip.Addr.Is6):
		return clusterv3.Cluster_V4_PREFERRED
	case v4:
		return clusterv3.Cluster_V4_ONLY
	}
	return clusterv3.Cluster_V6_ONLY
}

// forwarded reports whether Envoy's dynamic forward proxy serves a port of a destination that is dialed by name.
func forwarded(p *mesh.Port) bool { return len(p.Endpoints) == 1 && needsDNS(p.Endpoints) }

// dnsCache returns the DNS cache for exact hosts or, with guarded, for wildcard hosts. The latter drops local addresses
// and those in the clusters' networks, which no wildcard may open.
func (h *namedHosts) dnsCache(guarded bool) *cachev3.DnsCacheConfig {
	c := &cachev3.DnsCacheConfig{
		DnsLookupFamily: h.trust.family, HostTtl: durationpb.New(keepResolved), MaxHosts: wrapperspb.UInt32(maxResolved),
		DnsRefreshRate: durationpb.New(5 * time.Second), // after a failure
	}
	if guarded {
		c.ResolvedAddressFilter = new(matcherv3.AddressMatcher)
		for _, r := range cidrRanges(slices.Concat(localRanges, h.networks)) {
			c.ResolvedAddressFilter.Ranges = append(c.ResolvedAddressFilter.Ranges,
				&xdscorev3.CidrRange{AddressPrefix: r.AddressPrefix, PrefixLen: r.PrefixLen})
		}
	}
	c.Name = digest(pack(c)) // Envoy cannot change a cache, so other settings need another name
	return c
}

// forwardCluster returns the cluster of a forwarded path. It connects to the host in the filter state.
func (h *namedHosts) forwardCluster(to hostPath, socket *corev3.TransportSocket) *clusterv3.Cluster {
	c := remoteCluster(to.cluster, clusterv3.Cluster_ORIGINAL_DST)
	c.TransportSocket = socket
	c.AltStatName = strings.TrimPrefix(to.cluster, forwardPrefix)
	setClusterType(c, "envoy.clusters.dynamic_forward_proxy", &forwardv3.ClusterConfig{
		ClusterImplementationSpecifier: &forwardv3.ClusterConfig_DnsCacheConfig{DnsCacheConfig: h.dnsCache(to.guarded)},
		AllowInsecureClusterOptions:    true, // the socket checks the names, which need not be those in a request
	})
	return c
}

// resolvedCluster returns the cluster for a dialed address that may belong to one of a port's resolved destinations.
//
// The cluster contains the endpoints of all those destinations, and Envoy resolves their names. Its load balancer picks
// the endpoint whose address was dialed: it tries the comma-separated addresses in endpoints, which outsideHop passes
// to it. If none matches, the connection goes to the destination that takes the port, or is closed. So the cluster
// cannot be used where unknown addresses must pass through.
func (p *outsidePort) resolvedCluster(name string, m match, t Trust) (c *clusterv3.Cluster, endpoints string) {
	dialed := m.address.Addr()
	taker := p.takerOf(m)
	// The fallback gets the addresses that match no endpoint. It has only the taker's endpoints, or none.
	fallback := &subsetv3.Subset{
		SubsetSelectors: []*subsetv3.Subset_LbSubsetSelector{{Keys: []string{"none"}}},
		SubsetLbPolicy:  balancer("random", &randomv3.Random{}),
	}
	if taker != nil {
		fallback.FallbackPolicy = subsetv3.Subset_DEFAULT_SUBSET
		fallback.DefaultSubset = textStruct(backendTag, taker.Name)
	}
	t.family = familyOf(dialed)
	// An endpoint without an IP address makes it a DNS cluster.
	c = clusterOf(name, []mesh.Endpoint{{}}, t)
	c.AltStatName = fmt.Sprint("resolved:", p.number)
	c.WaitForWarmOnInit = nil
	c.OutlierDetection = nil
	var all []*endpointv3.LbEndpoint
	var allowed []string
	for _, d := range p.resolved {
		port := portOf(d, p.number)
		mark := textStruct(backendTag, d.Name)
		c.TransportSocketMatches = append(c.TransportSocketMatches,
			&clusterv3.Cluster_TransportSocketMatch{Name: d.Name, Match: mark, TransportSocket: socketOf(d, port, t)})
		for _, e := range port.Endpoints {
			lb := endpointAt(hostPort(e.Address, e.Port))
			lb.Metadata = metadataOf(socketMatch, mark)
			if d == taker {
				lb.Metadata.FilterMetadata["envoy.lb"] = mark
			}
			all = append(all, lb)
			allowed = append(allowed, netip.AddrPortFrom(dialed, e.Port).String())
		}
	}
	allowed = collect.Distinct(allowed)
	if onlyTaker := taker != nil && len(p.resolved) == 1; len(all) > 1 && !onlyTaker {
		// Envoy uses the cluster as soon as one name has resolved. An endpoint that refuses connections makes it try again.
		refusing := netip.AddrPortFrom(loopback, 0)
		if dialed.Is6() {
			refusing = netip.AddrPortFrom(netip.IPv6Loopback(), 0)
		}
		all = append(all, endpointAt(addressOf(refusing)))
		allowed = append(slices.Repeat(append(allowed, refusing.String()), maxTCPAttempts-1), allowed...)
	}
	c.LoadAssignment = assignment(name, all)
	c.LoadBalancingPolicy = balancer("override_host", &overridev3.OverrideHost{
		OverrideHostSources: []*overridev3.OverrideHost_OverrideHostSource{{Metadata: metadataPath(clusterMetadata, endpointsKey)}},
		FallbackPolicy:      balancer("subset", fallback),
	})
	return c, strings.Join(allowed, ",")
}

// awaitDNS spreads a proxy's attempts over about two seconds, in which the names of a resolvedCluster can resolve.
func awaitDNS(p *tcpproxyv3.TcpProxy) {
	p.BackoffOptions = &corev3.BackoffStrategy{
		BaseInterval: durationpb.New(25 * time.Millisecond), MaxInterval: durationpb.New(time.Second / 2),
	}
}

func balancer(name string, config proto.Message) *clusterv3.LoadBalancingPolicy {
	return &clusterv3.LoadBalancingPolicy{Policies: []*clusterv3.LoadBalancingPolicy_Policy{{
		TypedExtensionConfig: extension("envoy.load_balancing_policies."+name, config),
	}}}
}
