package ads

import (
	"cmp"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust/hostname"
)

const (
	// Names of the agent's secrets.
	ownCertificate, localRoots, allRoots = "default", "ROOTCA", "ALL"
	systemRoots                          = mesh.SystemRoots
	// noPeer stands for an empty list of names, which to Envoy would mean any name. No certificate has it: it is not a
	// valid URI.
	noPeer = "://no identity may serve this destination"
)

// ALPN values by which a mesh client announces itself and its protocol. They are Istio's.
const alpnTCP, alpnHTTP, alpnHTTP2 = "istio", "istio-http/1.1", "istio-h2"

// Trust lists the trust domains that a workload knows.
type Trust struct {
	// Local are the CA's domains, of which there are two during a migration. Former are those that it has left.
	Local, Former, Federated []string
	// OwnRoot identifies the root of the workload's certificate. It may be empty.
	OwnRoot string

	// These come from closures.List. revoked has the sorted paths of revoked SPIFFE IDs. A change of settled drains the
	// pooled connections; see markCluster.
	revoked []string
	settled time.Time

	mldsa  bool                              // the proxy gets the signature algorithms for ML-DSA leaves; see xds.AcceptsMLDSA
	family clusterv3.Cluster_DnsLookupFamily // of the pod
	// These two are copied from mesh.Settings.
	onlyTLS13    bool
	cipherSuites []string
}

func (t *Trust) equal(o *Trust) bool {
	sameDomains := slices.Equal(t.Local, o.Local) && slices.Equal(t.Former, o.Former) &&
		slices.Equal(t.Federated, o.Federated)
	sameRevocations := t.settled.Equal(o.settled) && slices.Equal(t.revoked, o.revoked)
	sameParameters := t.mldsa == o.mldsa && t.onlyTLS13 == o.onlyTLS13 && slices.Equal(t.cipherSuites, o.cipherSuites)
	return sameDomains && sameRevocations && sameParameters && t.OwnRoot == o.OwnRoot && t.family == o.family
}

// parameters returns the TLS parameters of mesh mTLS, for clients and servers.
func (t Trust) parameters() *tlsv3.TlsParameters {
	p := &tlsv3.TlsParameters{TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_2, CipherSuites: envoy.Ciphers}
	// The algorithms do not depend on the roots in use: Envoy then has them before any rotation, which would otherwise
	// drain its connections by changing them.
	if t.mldsa {
		p.SignatureAlgorithms = envoy.MLDSASignatureAlgorithms
	}
	if t.onlyTLS13 {
		p.TlsMinimumProtocolVersion = tlsv3.TlsParameters_TLSv1_3
	} else if len(t.cipherSuites) > 0 {
		p.CipherSuites = t.cipherSuites
	}
	return p
}

// accepted returns the names to accept for a destination, and the secret with their roots. The rules are those of the
// SDS name service:NS/NAME: a local identity counts in each local domain, and federated ones only if there is no local
// one, because only a context without CRLs can bind roots to domains.
func (t Trust) accepted(names []string) (sans []string, roots string) {
	var federated []string
	local := false
	for _, name := range names {
		rest, isID := strings.CutPrefix(name, "spiffe://")
		domain, path, _ := strings.Cut(rest, "/")
		switch {
		case isID && (slices.Contains(t.Local, domain) || slices.Contains(t.Former, domain)):
			local = true
			if _, revoked := slices.BinarySearch(t.revoked, "/"+path); revoked { // also where the proxy has no CRLs
				continue
			}
			for _, d := range t.Local {
				sans = append(sans, "spiffe://"+d+"/"+path)
			}
		case isID && slices.Contains(t.Federated, domain):
			federated = append(federated, name)
		default:
			sans = append(sans, name)
		}
	}
	if !local && len(federated) > 0 {
		return federated, allRoots
	}
	return collect.Distinct(sans), localRoots
}

// sanMatchers returns an exact matcher for each URI, IP address or DNS name. Without names, the result matches no
// certificate.
func sanMatchers(names []string) (out []*tlsv3.SubjectAltNameMatcher) {
	if len(names) == 0 {
		names = []string{noPeer}
	}
	for _, name := range names {
		kind := tlsv3.SubjectAltNameMatcher_DNS
		if strings.Contains(name, "://") {
			kind = tlsv3.SubjectAltNameMatcher_URI
		} else if hostname.IsIP(name) {
			kind = tlsv3.SubjectAltNameMatcher_IP_ADDRESS
		}
		out = append(out, &tlsv3.SubjectAltNameMatcher{SanType: kind, Matcher: exactly(name)})
	}
	return out
}

func secret(name string) *tlsv3.SdsSecretConfig {
	return &tlsv3.SdsSecretConfig{Name: name, SdsConfig: fromAgent}
}

func tlsSocket(context proto.Message) *corev3.TransportSocket { return transportSocket("tls", context) }

// asClient enables TLS 1.3, which Envoy as a client does not by default.
func asClient(p *tlsv3.TlsParameters) *tlsv3.TlsParameters {
	p.TlsMaximumProtocolVersion = tlsv3.TlsParameters_TLSv1_3
	return p
}

// meshClient returns a transport socket for mesh mTLS to servers with one of the names.
func meshClient(t Trust, names []string, sni string, protocol mesh.Protocol) *corev3.TransportSocket {
	alpn := []string{alpnTCP}
	switch protocol {
	case mesh.HTTP:
		alpn = []string{alpnHTTP, alpnTCP}
	case mesh.HTTP2:
		alpn = []string{alpnHTTP2, alpnTCP}
	}
	sans, roots := t.accepted(names)
	common := &tlsv3.CommonTlsContext{
		TlsParams: asClient(t.parameters()), AlpnProtocols: alpn,
		TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{secret(ownCertificate)},
		ValidationContextType:          validateWith(roots, sans),
	}
	noResumption := wrapperspb.UInt32(0) // see envoy.WithoutResumption
	return tlsSocket(&tlsv3.UpstreamTlsContext{Sni: sni, MaxSessionKeys: noResumption, CommonTlsContext: common})
}

// validateWith verifies a server against the roots in the agent's secret, and requires one of the SANs.
func validateWith(roots string, sans []string) *tlsv3.CommonTlsContext_CombinedValidationContext {
	return &tlsv3.CommonTlsContext_CombinedValidationContext{
		CombinedValidationContext: &tlsv3.CommonTlsContext_CombinedCertificateValidationContext{
			DefaultValidationContext:         &tlsv3.CertificateValidationContext{MatchTypedSubjectAltNames: sanMatchers(sans)},
			ValidationContextSdsSecretConfig: secret(roots),
		},
	}
}

func validationOf(c *tlsv3.UpstreamTlsContext) *tlsv3.CertificateValidationContext {
	common := c.CommonTlsContext
	return cmp.Or(common.GetValidationContext(), common.GetCombinedValidationContext().GetDefaultValidationContext())
}

// fileClient returns a transport socket for the modes SIMPLE and MUTUAL. Unless the rule names others, the server must
// have the name that is sent as SNI, by default host. For a wildcard, see hostPath.namesServer.
func fileClient(t mesh.TLS, host string, outside bool) *corev3.TransportSocket {
	name := cmp.Or(t.SNI, host)
	sans := t.SANs
	if len(sans) == 0 && name != "" {
		sans = []string{name}
	}
	c := &tlsv3.CommonTlsContext{TlsParams: asClient(new(tlsv3.TlsParameters))}
	caOverSDS := outside || t.Mode == mesh.Mutual || strings.HasPrefix(t.CAFile, mesh.SecretsDir)
	switch {
	case t.SkipVerify: // without a validation context, Envoy verifies nothing
	case t.CAFile != "" && caOverSDS:
		// If the file is missing, this fails the connections. Otherwise Envoy would keep the cluster's previous version.
		c.ValidationContextType = validateWith(xds.ProxyFiles(t.CAFile), sans)
	default:
		c.ValidationContextType = &tlsv3.CommonTlsContext_ValidationContext{
			ValidationContext: &tlsv3.CertificateValidationContext{
				TrustedCa: xds.File(cmp.Or(t.CAFile, systemRoots)), MatchTypedSubjectAltNames: sanMatchers(sans),
			},
		}
	}
	if t.Mode == mesh.Mutual {
		c.TlsCertificateSdsSecretConfigs = []*tlsv3.SdsSecretConfig{secret(xds.ProxyFiles(t.CertFile, t.KeyFile))}
	}
	upstream := &tlsv3.UpstreamTlsContext{CommonTlsContext: c}
	switch {
	case strings.HasPrefix(name, "*"):
		upstream.AutoSniSanValidation = len(t.SANs) == 0 && !t.SkipVerify // it replaces the matchers
		upstream.MaxSessionKeys = wrapperspb.UInt32(0)                    // a session skips the check of another name
	case !hostname.IsIP(name): // RFC 6066 forbids addresses as SNI
		upstream.Sni = name
	}
	return tlsSocket(upstream)
}

// meshServer returns a transport socket that requires a client certificate. It never selects istio-peer-exchange, to
// which an Istio client would respond with a header that a stock Envoy passes on to the application.
func meshServer(t Trust, roots string, alpn ...string) *corev3.TransportSocket {
	return tlsSocket(envoy.WithoutResumption(&tlsv3.DownstreamTlsContext{
		RequireClientCertificate: wrapperspb.Bool(true),
		CommonTlsContext: &tlsv3.CommonTlsContext{
			TlsParams:                      t.parameters(),
			AlpnProtocols:                  alpn,
			TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{secret(ownCertificate)},
			ValidationContextType: &tlsv3.CommonTlsContext_ValidationContextSdsSecretConfig{
				ValidationContextSdsSecretConfig: secret(roots),
			},
		},
	}))
}
