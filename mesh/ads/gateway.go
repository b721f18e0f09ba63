package ads

import (
	"path/filepath"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/sds/xds"
)

// This file makes a proxy the edge of the mesh. Envoy reads a gateway's certificates from files, so their keys never
// reach an agent, and a renewal needs neither an agent nor a server.

const (
	// httpsChain terminates the TLS of clients from outside the mesh. A proxy without certificates lacks it, and so
	// closes their connections.
	httpsChain = "https"
	// http1Suffix names the twin of an application's cluster that always speaks HTTP/1.1.
	http1Suffix = "|http1"

	// The files in a certificate's directory, as a Secret of the type kubernetes.io/tls has them.
	CertificateFile, KeyFile = "tls.crt", "tls.key"
)

// CertificateSource returns the content of a file for Proxy.Certificates, which leads Envoy to the certificate in a
// directory. Envoy reads the certificate again whenever something is renamed into that directory.
func CertificateSource(dir string) ([]byte, error) {
	return certificateSource(&tlsv3.TlsCertificate{
		CertificateChain: xds.File(filepath.Join(dir, CertificateFile)), PrivateKey: xds.File(filepath.Join(dir, KeyFile)),
		WatchedDirectory: &corev3.WatchedDirectory{Path: dir},
	})
}

// CheckedSource is like CertificateSource, but contains the certificate and its key. Envoy reads the file again when it
// is replaced.
func CheckedSource(chain, key []byte) ([]byte, error) {
	inline := func(data []byte) *corev3.DataSource {
		return &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: data}}
	}
	return certificateSource(&tlsv3.TlsCertificate{CertificateChain: inline(chain), PrivateKey: inline(key)})
}

func certificateSource(c *tlsv3.TlsCertificate) ([]byte, error) {
	return envoy.JSON(&discoveryv3.DiscoveryResponse{Resources: []*anypb.Any{pack(&tlsv3.Secret{
		Name: httpsChain, Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: c},
	})}})
}

// edge returns the workload's gateway settings, which come from its labels.
func (o *own) edge() gateway.Edge { return o.policies.Set().Workload.Edge() }

// httpChain returns the name of an HTTP chain in its listener, which has a suffix on a gateway with strict paths. The
// chain's logs and filters use the name without the suffix.
func (o *own) httpChain(name string) string {
	if o.edge().StrictPaths {
		return name + "-2" // another name would drain the chain
	}
	return name
}

// portMatcher returns the matcher of one port. On an HTTPS port, no connection reaches the application unparsed. port
// is the application's port, and dialed is the one that clients dial. They differ only for an explicit listener.
func (o *own) portMatcher(port, dialed uint16, declared mesh.Protocol) *matcher {
	mode := o.modes.at(port)
	https := useChain(o.httpChain(httpsChain))
	switch {
	case !o.edge().Terminates(port):
		return o.selectChain(port, dialed, mode, o.protocolAt(port, declared))
	case mode == policy.Disable:
		return ifTLS(https, https)
	case mode == policy.Permissive:
		return ifTLS(ifALPN(slices.Concat(meshHTTP, meshTCP), o.httpChain(mtlsHTTPChain), https), https)
	}
	return o.selectChain(port, dialed, mode, mesh.HTTP)
}

// terminatingChain returns httpsChain. Envoy selects among the certificates by SNI, and otherwise takes the first.
func (o *own) terminatingChain(cluster, scope string) *listenerv3.FilterChain {
	c := &tlsv3.CommonTlsContext{
		AlpnProtocols: []string{"h2", "http/1.1"},
		TlsParams:     &tlsv3.TlsParameters{TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_2},
	}
	for _, path := range o.proxy.Certificates {
		c.TlsCertificateSdsSecretConfigs = append(c.TlsCertificateSdsSecretConfigs, &tlsv3.SdsSecretConfig{
			Name: httpsChain, SdsConfig: &corev3.ConfigSource{
				ResourceApiVersion: corev3.ApiVersion_V3,
				ConfigSourceSpecifier: &corev3.ConfigSource_PathConfigSource{
					PathConfigSource: &corev3.PathConfigSource{Path: path},
				},
			},
		})
	}
	return &listenerv3.FilterChain{
		Name: o.httpChain(httpsChain), Filters: o.inboundHTTP(httpsChain, cluster, scope),
		TransportSocket:               tlsSocket(&tlsv3.DownstreamTlsContext{CommonTlsContext: c}),
		TransportSocketConnectTimeout: durationpb.New(closer.HandshakeTimeout),
	}
}

// atEdge adapts an inbound connection manager to a gateway.
func (o *own) atEdge(m *hcmv3.HttpConnectionManager, chain, cluster string) {
	envoy.AdaptToGateway(m, o.edge())
	if chain != httpsChain {
		return
	}
	limitHTTPS(m)
	// Browsers choose HTTP/2, which few applications accept without TLS. Only gRPC needs it.
	for _, r := range m.GetRouteConfig().VirtualHosts[0].Routes {
		if r.Match.Grpc == nil {
			r.GetRoute().ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: cluster + http1Suffix}
		}
	}
}

// withTwin returns a cluster that leads to the application, and also its HTTP/1.1 twin if the proxy terminates TLS; see
// atEdge.
func (o *own) withTwin(c *clusterv3.Cluster) []*clusterv3.Cluster {
	if len(o.proxy.Certificates) == 0 {
		return []*clusterv3.Cluster{c}
	}
	twin := proto.CloneOf(c)
	options := new(upstreamv3.HttpProtocolOptions)
	for _, packed := range c.TypedExtensionProtocolOptions {
		_ = packed.UnmarshalTo(options) // toApplication has packed it
	}
	options.UpstreamProtocolOptions = &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_{
		ExplicitHttpConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig{
			ProtocolConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_HttpProtocolOptions{
				HttpProtocolOptions: options.GetUseDownstreamProtocolConfig().GetHttpProtocolOptions(),
			},
		},
	}
	twin.Name = c.Name + http1Suffix
	twin.TypedExtensionProtocolOptions = httpOptions(options)
	return []*clusterv3.Cluster{c, twin}
}
