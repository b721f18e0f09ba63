package envoy

import (
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Protocol is what a port speaks.
type Protocol string

// Port protocols. Auto detects HTTP from the first bytes or from ALPN.
const (
	ProtocolHTTP Protocol = "http"
	ProtocolTCP  Protocol = "tcp"
	ProtocolAuto Protocol = "auto"
)

// ALPN values that identify mesh clients. Only they reach mTLS on a permissive port; other TLS belongs to the workload.
var (
	meshALPN     = []string{"istio", "istio-peer-exchange", "istio-http/1.0", "istio-http/1.1", "istio-h2"}
	meshHTTPALPN = []string{"istio-http/1.0", "istio-http/1.1", "istio-h2"}
	meshTCPALPN  = []string{"istio-peer-exchange", "istio"}
	// plainALPN is what Envoy's HTTP inspector finds.
	plainALPN = []string{"http/1.0", "http/1.1", "h2c"}
)

// Ciphers are the TLS 1.2 cipher suites, in order of preference. TLS 1.3 has its own.
var Ciphers = []string{
	"ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-RSA-AES128-GCM-SHA256",
	"AES256-GCM-SHA384", "AES128-GCM-SHA256",
}

// MLDSASignatureAlgorithms are Envoy's default signature algorithms without SHA-1, followed by ML-DSA, which works only
// in TLS 1.3. Envoy 1.40 neither accepts nor presents an ML-DSA leaf without this list, and Envoy 1.36 rejects it.
var MLDSASignatureAlgorithms = []string{
	"ecdsa_secp256r1_sha256", "rsa_pss_rsae_sha256", "rsa_pkcs1_sha256", "ecdsa_secp384r1_sha384",
	"rsa_pss_rsae_sha384", "rsa_pkcs1_sha384", "rsa_pss_rsae_sha512", "rsa_pkcs1_sha512", "mldsa65", "mldsa87",
}

// InboundTLS says how the chains with mTLS get their certificates.
type InboundTLS struct {
	// Source serves the secrets "default" and "ROOTCA". Nil: ADS.
	Source *corev3.ConfigSource
	// Ciphers of TLS 1.2. None: the list Ciphers. Min13 leaves TLS 1.2 out.
	Ciphers []string
	Min13   bool
	// MLDSA allows ML-DSA leaves, which needs Envoy 1.40 or later. It turns off session tickets: they contain the
	// client's chain, and the TLS inspector closes a connection whose ClientHello exceeds 16 KiB.
	MLDSA bool
}

// ChainOptions configures the filter chains of one port.
type ChainOptions struct {
	Mode     policy.Mode
	Protocol Protocol
	// HTTP and TCP are the network filters of chains of each kind.
	HTTP, TCP []*listenerv3.Filter
	TLS       InboundTLS
}

// chain is one filter chain of a port.
type chain struct {
	chainKind
	transport string   // to match; empty: any
	alpn      []string // to match; none: any
}

// chainKind is how a chain treats its connections.
type chainKind struct {
	name       string
	mtls, http bool
}

var (
	mtlsHTTP  = chainKind{name: "mtls-http", mtls: true, http: true}
	mtlsTCP   = chainKind{name: "mtls-tcp", mtls: true}
	tlsTCP    = chainKind{name: "tls-tcp"}
	plainHTTP = chainKind{name: "plain-http", http: true}
	plainTCP  = chainKind{name: "plain-tcp"}
)

// Transports, as Envoy's TLS inspector names them.
const overTLS, raw = "tls", "raw_buffer"

// chainsByMode has the chains for each mode and protocol. If several match, Envoy picks the most specific by
// transport, then by ALPN.
var chainsByMode = map[policy.Mode]map[Protocol][]chain{
	policy.Strict: {
		ProtocolHTTP: {{mtlsHTTP, overTLS, nil}},
		ProtocolTCP:  {{mtlsTCP, overTLS, nil}},
		ProtocolAuto: {{mtlsHTTP, overTLS, meshHTTPALPN}, {mtlsTCP, overTLS, nil}},
	},
	policy.Permissive: {
		ProtocolHTTP: {{mtlsHTTP, overTLS, meshALPN}, {plainHTTP, raw, nil}},
		ProtocolTCP:  {{mtlsTCP, overTLS, meshALPN}, {tlsTCP, overTLS, nil}, {plainTCP, raw, nil}},
		ProtocolAuto: {
			{mtlsHTTP, overTLS, meshHTTPALPN}, {plainHTTP, raw, plainALPN}, {mtlsTCP, overTLS, meshTCPALPN},
			{plainTCP, raw, nil}, {tlsTCP, overTLS, nil},
		},
	},
	policy.Disable: {
		ProtocolHTTP: {{plainHTTP, "", nil}},
		ProtocolTCP:  {{plainTCP, "", nil}},
		ProtocolAuto: {{plainHTTP, raw, plainALPN}, {plainTCP, "", nil}},
	},
}

// Chains returns a port's filter chains for its mTLS mode and protocol. The listener also needs the filters from
// Inspectors. Envoy closes a connection that matches no chain: plaintext to a STRICT port, or non-mesh TLS to a
// permissive HTTP port.
func Chains(o ChainOptions) ([]*listenerv3.FilterChain, error) {
	chains := chainsByMode[o.Mode][o.Protocol]
	if chainsByMode[o.Mode] == nil {
		return nil, fmt.Errorf("mode %q; it should be STRICT, PERMISSIVE or DISABLE", o.Mode)
	} else if chains == nil {
		return nil, fmt.Errorf("protocol %q; it should be http, tcp or auto", o.Protocol)
	}
	return collect.TryMap(chains, o.build)
}

func (o ChainOptions) build(c chain) (f *listenerv3.FilterChain, err error) {
	f = &listenerv3.FilterChain{Name: c.name, Filters: o.TCP}
	if c.transport != "" {
		f.FilterChainMatch = &listenerv3.FilterChainMatch{TransportProtocol: c.transport, ApplicationProtocols: c.alpn}
	}
	if c.http {
		f.Filters = o.HTTP
	}
	if c.mtls {
		f.TransportSocket, err = o.TLS.socket(c.http)
	}
	return f, err
}

// socket accepts only clients whose certificate verifies against the bundle.
func (t InboundTLS) socket(http bool) (*corev3.TransportSocket, error) {
	source := t.Source
	if source == nil {
		source = &corev3.ConfigSource{
			ResourceApiVersion:    corev3.ApiVersion_V3,
			ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}},
		}
	}
	ciphers := t.Ciphers
	if len(ciphers) == 0 {
		ciphers = Ciphers
	}
	params := &tlsv3.TlsParameters{
		TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_2,
		TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3, CipherSuites: ciphers,
	}
	if t.Min13 {
		params.TlsMinimumProtocolVersion = tlsv3.TlsParameters_TLSv1_3
		params.CipherSuites = nil
	}
	if t.MLDSA {
		params.SignatureAlgorithms = MLDSASignatureAlgorithms
	}
	alpn := []string{"h2", "http/1.1"}
	if !http {
		alpn = append([]string{"istio-peer-exchange"}, alpn...)
	}
	context := &tlsv3.DownstreamTlsContext{
		RequireClientCertificate: wrapperspb.Bool(true),
		CommonTlsContext: &tlsv3.CommonTlsContext{
			TlsParams:                      params,
			AlpnProtocols:                  alpn,
			TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{{Name: "default", SdsConfig: source}},
			ValidationContextType: &tlsv3.CommonTlsContext_ValidationContextSdsSecretConfig{
				ValidationContextSdsSecretConfig: &tlsv3.SdsSecretConfig{Name: "ROOTCA", SdsConfig: source},
			},
		},
	}
	a, err := Pack(WithoutResumption(context))
	if err != nil {
		return nil, err
	}
	return &corev3.TransportSocket{Name: "envoy.transport_sockets.tls",
		ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: a}}, nil
}

// WithoutResumption turns off both kinds of session resumption. Envoy does not check a certificate's dates again when
// it resumes a session.
func WithoutResumption(c *tlsv3.DownstreamTlsContext) *tlsv3.DownstreamTlsContext {
	c.DisableStatefulSessionResumption = true
	c.SessionTicketKeysType = &tlsv3.DownstreamTlsContext_DisableStatelessSessionResumption{
		DisableStatelessSessionResumption: true,
	}
	return c
}

// UnsentHeader marks the response of a server's proxy that has not passed the request to its application. Its value is
// the number of bytes that an earlier attempt has sent there. The client's proxy then repeats the request.
const UnsentHeader = "x-chancery-unsent"
