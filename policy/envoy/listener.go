package envoy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	inspecthttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/http_inspector/v3"
	inspecttlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// ListenerOptions configures Listener.
type ListenerOptions struct {
	// Name of the listener. Default inbound_PORT.
	Name string
	// Address is where Envoy listens; a zero address means all IPv4 addresses. Its port is the workload's unless Port
	// is set.
	Address  netip.AddrPort
	Port     uint16
	Protocol Protocol
	// Upstream is the cluster of the workload itself.
	Upstream string
	TLS      InboundTLS
	// UseRemoteAddress and XFFHops control how far X-Forwarded-For is trusted, as in Envoy's connection manager. They
	// determine the remote IP that policies match. For a gateway, its labels determine both.
	UseRemoteAddress bool
	XFFHops          uint32
	// ServerFirst marks a TCP port where the workload speaks first, as in MySQL and SMTP. Envoy's network RBAC runs
	// only when the client's first bytes arrive, and anything that the workload sent earlier has already reached the
	// client. So by default, a port with policies does not connect upstream until then. With ServerFirst, a denied
	// client sees the greeting.
	ServerFirst bool
	// AgentCluster and Service are as in Options.
	AgentCluster, Service string
}

// Listener returns the whole listener of a workload's port, and what was compiled for it.
func Listener(e *policy.Effective, o ListenerOptions) (*listenerv3.Listener, *Config, error) {
	compile := Options{Port: o.Port, AgentCluster: o.AgentCluster, Service: o.Service}
	port := o.Port
	if port == 0 || port == o.Address.Port() {
		port = o.Address.Port()
		compile.Port = 0
	}
	config, err := Compile(e, compile)
	if err != nil {
		return nil, nil, err
	}
	tls := e.Set().Mesh.TLS
	o.TLS.Min13 = o.TLS.Min13 || tls.Only13()
	if len(o.TLS.Ciphers) == 0 {
		o.TLS.Ciphers = tls.CipherSuites
	}
	mode, _ := e.Mode(port)
	chains := ChainOptions{Mode: mode, Protocol: o.Protocol, TLS: o.TLS}
	chains.HTTP, err = httpFilters(e, config, o)
	if err != nil {
		return nil, nil, err
	}
	chains.TCP, err = tcpFilters(config, o)
	if err != nil {
		return nil, nil, err
	}
	l := &listenerv3.Listener{Name: o.Name, TrafficDirection: corev3.TrafficDirection_INBOUND}
	l.Name = cmp.Or(l.Name, fmt.Sprintf("inbound_%d", port))
	address := o.Address.Addr()
	if !address.IsValid() {
		address = netip.IPv4Unspecified()
	}
	l.Address = socketAddress(address.String(), uint32(o.Address.Port()))
	l.FilterChains, err = Chains(chains)
	if err != nil {
		return nil, nil, err
	}
	// A server-first protocol gives the inspectors nothing to read. It is then treated as plaintext, for which STRICT
	// has no chain.
	l.ListenerFiltersTimeout = durationpb.New(inspectFor)
	l.ContinueOnListenerFiltersTimeout = true
	l.ListenerFilters, err = Inspectors(mode, o.Protocol)
	return l, config, err
}

func socketAddress(host string, port uint32) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address: host, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: port},
	}}}
}

// inspectFor is how long to wait for a client's first bytes.
const inspectFor = 5 * time.Second

// Inspectors returns the listener filters that select a chain; none if there is only one chain.
func Inspectors(m policy.Mode, p Protocol) ([]*listenerv3.ListenerFilter, error) {
	if m == policy.Disable && p != ProtocolAuto {
		return nil, nil
	}
	inspectors := []filter{{kind: "tls_inspector", message: &inspecttlsv3.TlsInspector{}}}
	if p == ProtocolAuto {
		inspectors = append(inspectors, filter{kind: "http_inspector", message: &inspecthttpv3.HttpInspector{}})
	}
	return collect.TryMap(inspectors, filter.listener)
}

// httpFilters returns the port's connection manager. It sets X-Forwarded-Client-Cert to the verified caller and
// discards the client's own value.
func httpFilters(e *policy.Effective, c *Config, o ListenerOptions) ([]*listenerv3.Filter, error) {
	router, err := filter{kind: "router", message: &routerv3.Router{}}.http()
	if err != nil {
		return nil, err
	}
	m := &hcmv3.HttpConnectionManager{
		StatPrefix:        "inbound",
		UseRemoteAddress:  wrapperspb.Bool(o.UseRemoteAddress),
		XffNumTrustedHops: o.XFFHops,
		HttpFilters:       append(slices.Clip(c.HTTP), router),
		RouteSpecifier: &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
			Name: "inbound",
			VirtualHosts: []*routev3.VirtualHost{{Name: "inbound", Domains: []string{"*"}, Routes: []*routev3.Route{{
				Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
				Action: &routev3.Route_Route{Route: &routev3.RouteAction{
					ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: o.Upstream}, Timeout: durationpb.New(0),
				}},
			}}}},
		}},
		ForwardClientCertDetails:    hcmv3.HttpConnectionManager_SANITIZE_SET,
		SetCurrentClientCertDetails: &hcmv3.HttpConnectionManager_SetCurrentClientCertDetails{Uri: true},
	}
	AdaptToGateway(m, e.Set().Workload.Edge())
	PathNormalization(e.Set().Paths(), m)
	f, err := filter{kind: "http_connection_manager", message: m}.network()
	return []*listenerv3.Filter{f}, err
}

// maxEarly limits the bytes buffered from a client before connecting to the workload.
const maxEarly = 64 << 10

// tcpFilters returns the network filters of a TCP chain: the policy filters, the HTTP guard if the protocol is
// detected, and the TCP proxy.
func tcpFilters(c *Config, o ListenerOptions) ([]*listenerv3.Filter, error) {
	proxy := &tcpproxyv3.TcpProxy{StatPrefix: "inbound", ClusterSpecifier: &tcpproxyv3.TcpProxy_Cluster{Cluster: o.Upstream}}
	if len(c.TCP) > 0 && !o.ServerFirst {
		proxy.UpstreamConnectMode = tcpproxyv3.UpstreamConnectMode_ON_DOWNSTREAM_DATA
		proxy.MaxEarlyDataBytes = wrapperspb.UInt32(maxEarly)
	}
	filters := append([]*listenerv3.Filter{}, c.TCP...)
	if o.Protocol == ProtocolAuto {
		guard, err := HTTPGuard()
		if err != nil {
			return nil, err
		}
		filters = append(filters, guard)
	}
	f, err := filter{kind: "tcp_proxy", message: proxy}.network()
	return append(filters, f), err
}
