package ads

import (
	"path/filepath"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy/envoy"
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

// withTwin returns a cluster that leads to the application, and also its HTTP/1.1 twin if the proxy terminates TLS; see
// atEdge.
func withTwin(proxy *Proxy, c *clusterv3.Cluster) []*clusterv3.Cluster {
	if len(proxy.Certificates) == 0 {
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
