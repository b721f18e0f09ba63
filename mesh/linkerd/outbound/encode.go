package outbound

import (
	"fmt"
	"strings"
	"time"

	httproute "github.com/linkerd/linkerd2-proxy-api/go/http_route"
	"github.com/linkerd/linkerd2-proxy-api/go/meta"
	opaqueroute "github.com/linkerd/linkerd2-proxy-api/go/opaque_route"
	pb "github.com/linkerd/linkerd2-proxy-api/go/outbound"
	"google.golang.org/protobuf/types/known/durationpb"
)

// The values that Linkerd's policy controller sends.
const (
	detectTimeout = 10 * time.Second // for a client's first bytes
	queueCapacity = 100              // requests or connections that wait for an endpoint
	queueTimeout  = 3 * time.Second
	initialRTT    = 30 * time.Millisecond // assumed for a new endpoint
	rttDecay      = 10 * time.Second
)

// Protocol is what a Service's port is declared to speak.
type Protocol int

// Protocols.
const (
	Detect Protocol = iota
	Opaque
	HTTP1
	HTTP2
)

// ProtocolOf reads a port's appProtocol as Linkerd does, which takes one that it does not know for opaque. Opaque ports
// that annotations declare reach a proxy through Linkerd's destination service.
func ProtocolOf(appProtocol string) Protocol {
	switch strings.ToLower(appProtocol) {
	case "http":
		return HTTP1
	case "kubernetes.io/h2c":
		return HTTP2
	}
	return Opaque
}

// encode returns the policy that sends all traffic for a port to the Service's endpoints, or refuses it if the Service
// lacks the port.
func encode(t *Target, port uint16, clusterDomain string) *pb.OutboundPolicy {
	service := &meta.Metadata{Kind: &meta.Metadata_Resource{Resource: &meta.Resource{
		Group: "core", Kind: "Service", Namespace: t.Namespace, Name: t.Name, Port: uint32(port),
	}}}
	declared, found := t.Protocols[port]
	if !found {
		return &pb.OutboundPolicy{Metadata: service, Protocol: refusal()}
	}
	backend := balancer(service, fmt.Sprintf("%s.%s.svc.%s:%d", t.Name, t.Namespace, clusterDomain, port))
	opaque := &pb.ProxyProtocol_Opaque{Routes: opaqueRoutes(backend)}
	http1 := &pb.ProxyProtocol_Http1{Routes: httpRoutes(backend)}
	http2 := &pb.ProxyProtocol_Http2{Routes: http1.Routes}
	protocol := &pb.ProxyProtocol{}
	switch declared {
	case Opaque:
		protocol.Kind = &pb.ProxyProtocol_Opaque_{Opaque: opaque}
	case HTTP1:
		protocol.Kind = &pb.ProxyProtocol_Http1_{Http1: http1}
	case HTTP2:
		protocol.Kind = &pb.ProxyProtocol_Http2_{Http2: http2}
	default:
		protocol.Kind = &pb.ProxyProtocol_Detect_{Detect: &pb.ProxyProtocol_Detect{
			Timeout: durationpb.New(detectTimeout), Opaque: opaque, Http1: http1, Http2: http2,
		}}
	}
	return &pb.OutboundPolicy{Metadata: service, Protocol: protocol}
}

// refusal closes every connection. Without a policy, the proxy would dial the cluster IP in plaintext.
func refusal() *pb.ProxyProtocol {
	rule := &pb.OpaqueRoute_Rule{
		Backends: &pb.OpaqueRoute_Distribution{
			Kind: &pb.OpaqueRoute_Distribution_Empty_{Empty: new(pb.OpaqueRoute_Distribution_Empty)},
		},
		Filters: []*pb.OpaqueRoute_Filter{
			{Kind: &pb.OpaqueRoute_Filter_Forbidden{Forbidden: new(opaqueroute.Forbidden)}},
		},
	}
	return &pb.ProxyProtocol{Kind: &pb.ProxyProtocol_Opaque_{Opaque: &pb.ProxyProtocol_Opaque{
		Routes: []*pb.OpaqueRoute{{Metadata: defaultRoute("undefined-port"), Rules: []*pb.OpaqueRoute_Rule{rule}}},
	}}}
}

// balancer returns a backend that balances over the endpoints that Linkerd's destination service has for an authority.
func balancer(service *meta.Metadata, authority string) *pb.Backend {
	return &pb.Backend{
		Metadata: service, Queue: &pb.Queue{Capacity: queueCapacity, FailfastTimeout: durationpb.New(queueTimeout)},
		Kind: &pb.Backend_Balancer{Balancer: &pb.Backend_BalanceP2C{
			Discovery: &pb.Backend_EndpointDiscovery{Kind: &pb.Backend_EndpointDiscovery_Dst{
				Dst: &pb.Backend_EndpointDiscovery_DestinationGet{Path: authority},
			}},
			Load: &pb.Backend_BalanceP2C_PeakEwma_{PeakEwma: &pb.Backend_BalanceP2C_PeakEwma{
				DefaultRtt: durationpb.New(initialRTT), Decay: durationpb.New(rttDecay),
			}},
		}},
	}
}

// defaultRoute names a route in the proxy's metrics.
func defaultRoute(name string) *meta.Metadata {
	return &meta.Metadata{Kind: &meta.Metadata_Default{Default: name}}
}

func httpRoutes(backend *pb.Backend) []*pb.HttpRoute {
	return []*pb.HttpRoute{{Metadata: defaultRoute("http"), Rules: []*pb.HttpRoute_Rule{{
		Matches: []*httproute.HttpRouteMatch{{}},
		Backends: &pb.HttpRoute_Distribution{Kind: &pb.HttpRoute_Distribution_FirstAvailable_{
			FirstAvailable: &pb.HttpRoute_Distribution_FirstAvailable{
				Backends: []*pb.HttpRoute_RouteBackend{{Backend: backend}},
			},
		}},
	}}}}
}

func opaqueRoutes(backend *pb.Backend) []*pb.OpaqueRoute {
	return []*pb.OpaqueRoute{{Metadata: defaultRoute("opaq"), Rules: []*pb.OpaqueRoute_Rule{{
		Backends: &pb.OpaqueRoute_Distribution{Kind: &pb.OpaqueRoute_Distribution_FirstAvailable_{
			FirstAvailable: &pb.OpaqueRoute_Distribution_FirstAvailable{
				Backends: []*pb.OpaqueRoute_RouteBackend{{Backend: backend}},
			},
		}},
	}}}}
}
