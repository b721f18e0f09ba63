package ads

import (
	"slices"
	"sync"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	familyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/clusters/common/dns/v3"
	dnsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/clusters/dns/v3"
	rawv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/trust/hostname"
)

var (
	// sameHTTPVersion makes a cluster forward each request in the HTTP version that the client used.
	sameHTTPVersion = sync.OnceValue(func() map[string]*anypb.Any {
		return upstreamHTTP(pooledHTTP2(remoteWindow, remoteStreams), nil)
	})

	// With automatic mTLS, a cluster uses mTLS except for the endpoints that have plaintextMetadata.
	plaintextMark     = &structpb.Struct{Fields: map[string]*structpb.Value{"plaintext": structpb.NewBoolValue(true)}}
	plaintextMetadata = metadataOf(socketMatch, plaintextMark)
	plaintextMatch    = sync.OnceValue(func() []*clusterv3.Cluster_TransportSocketMatch {
		return []*clusterv3.Cluster_TransportSocketMatch{{
			Name: "plaintext", Match: plaintextMark, TransportSocket: rawSocket(),
		}}
	})
	rawSocket = sync.OnceValue(func() *corev3.TransportSocket { return transportSocket("raw", &rawv3.RawBuffer{}) })
)

func httpOptions(o *upstreamv3.HttpProtocolOptions) map[string]*anypb.Any {
	return map[string]*anypb.Any{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": pack(o)}
}

// remoteCluster returns a cluster whose connections leave the pod.
func remoteCluster(name string, kind clusterv3.Cluster_DiscoveryType) *clusterv3.Cluster {
	c := newCluster(name, kind)
	c.UpstreamBindConfig = dialOptions()
	return c
}

// clusterOf returns a remote cluster of the type that some endpoints need: DNS if any has a host name, otherwise
// static. The caller adds the endpoints.
func clusterOf(name string, endpoints []mesh.Endpoint, t Trust) *clusterv3.Cluster {
	c := remoteCluster(name, clusterv3.Cluster_STATIC)
	byDNS := needsDNS(endpoints)
	if byDNS {
		family := familyv3.DnsLookupFamily(familyv3.DnsLookupFamily_value[t.family.String()])
		setClusterType(c, "envoy.cluster.dns", &dnsv3.DnsCluster{DnsLookupFamily: family, RespectDnsTtl: true})
		c.WaitForWarmOnInit = wrapperspb.Bool(false) // a slow resolver must not delay the proxy's start
	}
	if byDNS || len(endpoints) > 1 {
		c.OutlierDetection = ejectUnreachable
	}
	return c
}

func setClusterType(c *clusterv3.Cluster, name string, config proto.Message) {
	c.ClusterDiscoveryType = &clusterv3.Cluster_ClusterType{
		ClusterType: &clusterv3.Cluster_CustomClusterType{Name: name, TypedConfig: pack(config)},
	}
}

// newCluster returns a cluster without circuit breakers, which keeps the client's HTTP version.
func newCluster(name string, kind clusterv3.Cluster_DiscoveryType) *clusterv3.Cluster {
	c := &clusterv3.Cluster{
		Name: name, ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: kind}, CircuitBreakers: noLimits,
		TypedExtensionProtocolOptions: sameHTTPVersion(), PerConnectionBufferLimitBytes: bufferLimit,
	}
	if kind == clusterv3.Cluster_ORIGINAL_DST {
		c.LbPolicy = clusterv3.Cluster_CLUSTER_PROVIDED
	}
	return c
}

// secure sets how a cluster protects its connections to a port.
func secure(c *clusterv3.Cluster, d *mesh.Destination, p *mesh.Port, t Trust) {
	switch p.TLS.Mode {
	case mesh.Disable:
	case mesh.Simple, mesh.Mutual:
		if !p.TLS.SafeFiles() { // the server checks them too, but a bad file would stall Envoy
			// This socket accepts no server, so connections fail.
			c.TransportSocket = meshClient(t, nil, "", p.Protocol)
			return
		}
		host := ""
		if len(d.Hosts) > 0 {
			host = d.Hosts[0]
		} else if len(p.Endpoints) > 0 {
			host = p.Endpoints[0].Address
		}
		c.TransportSocket = fileClient(p.TLS, host, d.Outside != nil)
	default: // a mode from a newer server must not mean plaintext
		names := d.Identities
		if len(p.TLS.SANs) > 0 {
			names = p.TLS.SANs
		}
		c.TransportSocket = meshClient(t, names, p.TLS.SNI, p.Protocol)
		markCluster(c, clusterName(d.Name, p.Number), t)
		if p.TLS.Mode == mesh.Auto {
			c.TransportSocketMatches = plaintextMatch()
		}
	}
}

// inlineCluster returns a cluster that contains its endpoints, so that Envoy gets them together with the identities
// that they must have.
func inlineCluster(name string, d *mesh.Destination, p *mesh.Port, all []mesh.Endpoint, t Trust) *clusterv3.Cluster {
	c := clusterOf(name, all, t)
	c.LoadAssignment = rankedAssignment(name, all)
	secure(c, d, p, t)
	return c
}

func needsDNS(endpoints []mesh.Endpoint) bool {
	return slices.ContainsFunc(endpoints, func(e mesh.Endpoint) bool { return !hostname.IsIP(e.Address) })
}

// rankedAssignment returns the assignment of endpoints, with a priority for each value of Fallback.
func rankedAssignment(name string, endpoints []mesh.Endpoint) *endpointv3.ClusterLoadAssignment {
	ranks := make([][]*endpointv3.LbEndpoint, 1)
	for _, e := range endpoints {
		lb := endpointAt(hostPort(e.Address, e.Port))
		if !e.MTLS {
			lb.Metadata = plaintextMetadata
		}
		for int(e.Fallback) >= len(ranks) {
			ranks = append(ranks, nil)
		}
		ranks[e.Fallback] = append(ranks[e.Fallback], lb)
	}
	a := assignment(name, ranks...)
	a.Policy = anyEndpointSuffices
	return a
}

func endpointAt(a *corev3.Address) *endpointv3.LbEndpoint {
	return &endpointv3.LbEndpoint{
		HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: a}},
	}
}

// assignment returns a cluster's load assignment, given the endpoints of each priority. It puts plaintext endpoints
// into a locality of their own, which has no effect on balancing. Envoy keeps an endpoint's pooled connections if only
// its metadata changes, but drains them if its locality does.
func assignment(name string, ranks ...[]*endpointv3.LbEndpoint) *endpointv3.ClusterLoadAssignment {
	a := &endpointv3.ClusterLoadAssignment{ClusterName: name}
	for i, endpoints := range ranks {
		others := &endpointv3.LocalityLbEndpoints{Priority: uint32(i)}
		plaintext := &endpointv3.LocalityLbEndpoints{
			Priority: uint32(i), Locality: &corev3.Locality{SubZone: "plaintext"},
		}
		for _, e := range endpoints {
			if e.Metadata == plaintextMetadata {
				plaintext.LbEndpoints = append(plaintext.LbEndpoints, e)
			} else {
				others.LbEndpoints = append(others.LbEndpoints, e)
			}
		}
		a.Endpoints = append(a.Endpoints, others)
		if len(plaintext.LbEndpoints) > 0 {
			a.Endpoints = append(a.Endpoints, plaintext)
		}
	}
	return a
}

// staticCluster returns a cluster with one endpoint, which is inside the pod.
func staticCluster(name string, to *corev3.Address) *clusterv3.Cluster {
	c := newCluster(name, clusterv3.Cluster_STATIC)
	c.LoadAssignment = assignment(name, []*endpointv3.LbEndpoint{endpointAt(to)})
	return c
}
