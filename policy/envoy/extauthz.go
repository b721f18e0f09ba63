package envoy

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/ext_authz/v3"
	protocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/policy"
)

const (
	// ShadowPrefix is the metadata prefix of the preceding RBAC filter's results; effectiveID is the key that names the
	// matched policy. An ext_authz filter calls its provider only for requests that this metadata marks.
	ShadowPrefix = "istio_ext_authz_"
	effectiveID  = ShadowPrefix + "shadow_effective_policy_id"

	httpRBAC = "envoy.filters.http.rbac"
	tcpRBAC  = "envoy.filters.network.rbac"

	defaultTimeout = 600 * time.Second
)

// Metadata keys that a proxy's configuration can send to the agent (grpc_service.initial_metadata).
const (
	// MetadataProvider marks a call to the agent as a CUSTOM provider. The proxy then calls other providers and
	// verifies tokens itself.
	MetadataProvider = "chancery-custom-provider"
	// MetadataPort is the workload's port, if the proxy listens on a different one.
	MetadataPort = "chancery-port"
	// MetadataService is the waypoint's Service that the request is for, as NAMESPACE/NAME.
	MetadataService = "chancery-service"
	// MetadataRemote is the client's address as the proxy knows it: %DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%.
	MetadataRemote = "chancery-remote-ip"
)

// AgentProvider describes how to call the node's agent.
type AgentProvider struct {
	Cluster string
	Port    uint16   // the workload's port; 0: the listener's
	Service string   // the waypoint's Service, if any
	Filters []string // filters whose metadata the policies match on
	// BehindZtunnel is as in Options. It applies to every provider.
	BehindZtunnel bool
}

// PolicyPrefix returns the name prefix of a provider's RBAC policies.
func PolicyPrefix(provider string) string { return allPolicies + provider + "-" }

// allPolicies is the name prefix shared by the policies of all providers.
const allPolicies = "istio-ext-authz-"

// ExtAuthzCheck returns why a provider cannot be called on HTTP or TCP. The caller then denies what CUSTOM matches.
func ExtAuthzCheck(p policy.Provider, agentCluster string, http bool) error {
	switch {
	case p.Invalid != "":
		return fmt.Errorf("invalid provider: %s", p.Invalid)
	case p.Type == "agent" && agentCluster == "":
		return fmt.Errorf("the provider is the node's agent, but no cluster is configured for it")
	case p.Type == "agent":
		return nil
	case p.Type != "grpc" && p.Type != "http":
		return fmt.Errorf("unknown provider type %q; it should be grpc, http or agent", p.Type)
	case host(p) == "" || p.Port == 0:
		return fmt.Errorf("the provider has no service and port")
	case p.Type == "http" && !http:
		return fmt.Errorf("the provider is of type http, which can only authorize HTTP requests")
	}
	if _, known := typev3.StatusCode_name[int32(p.StatusOnError)]; !known {
		return fmt.Errorf("the provider's status on error, %d, is not an HTTP status", p.StatusOnError)
	}
	return nil
}

// ExtAuthzHTTP returns the filter for requests.
func ExtAuthzHTTP(name string, p policy.Provider, agent AgentProvider) *httpv3.ExtAuthz {
	f := &httpv3.ExtAuthz{
		FailureModeAllow:      p.FailOpen,
		FilterEnabledMetadata: matched(httpRBAC, name),
		TransportApiVersion:   corev3.ApiVersion_V3,
		IncludeTlsSession:     p.Type == "agent",
		EncodeRawHeaders:      p.Type == "agent",
	}
	if p.StatusOnError != 0 {
		f.StatusOnError = &typev3.HttpStatus{Code: typev3.StatusCode(p.StatusOnError)}
	}
	if p.MaxBodyBytes > 0 {
		f.WithRequestBody = &httpv3.BufferSettings{MaxRequestBytes: p.MaxBodyBytes,
			AllowPartialMessage: p.PartialBody, PackAsBytes: p.PackAsBytes}
	}
	if p.Type != "http" {
		f.Services = &httpv3.ExtAuthz_GrpcService{GrpcService: grpc(name, p, agent)}
		if p.Type == "agent" {
			f.MetadataContextNamespaces = agent.Filters
		}
		return f
	}
	s := &httpv3.HttpService{
		PathPrefix: p.PathPrefix,
		ServerUri: &corev3.HttpUri{
			Uri: "http://" + host(p), HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: clusterName(p, "")}, Timeout: timeout(p),
		},
	}
	if agent.BehindZtunnel {
		p.IncludeRequestHeaders = append(slices.Clone(p.IncludeRequestHeaders), "x-forwarded-client-cert")
	}
	f.AllowedHeaders = patterns(p.IncludeRequestHeaders)
	if len(p.IncludeAdditionalHeaders) > 0 {
		s.AuthorizationRequest = &httpv3.AuthorizationRequest{}
		for _, k := range slices.Sorted(maps.Keys(p.IncludeAdditionalHeaders)) {
			s.AuthorizationRequest.HeadersToAdd = append(s.AuthorizationRequest.HeadersToAdd,
				// Envoy would take % for the start of a command.
				&corev3.HeaderValue{Key: k, Value: strings.ReplaceAll(p.IncludeAdditionalHeaders[k], "%", "%%")})
		}
	}
	if len(p.HeadersToUpstreamOnAllow)+len(p.HeadersToDownstreamOnAllow)+len(p.HeadersToDownstreamOnDeny) > 0 {
		s.AuthorizationResponse = &httpv3.AuthorizationResponse{
			AllowedUpstreamHeaders:        patterns(p.HeadersToUpstreamOnAllow),
			AllowedClientHeadersOnSuccess: patterns(p.HeadersToDownstreamOnAllow),
			AllowedClientHeaders:          patterns(p.HeadersToDownstreamOnDeny),
		}
	}
	f.Services = &httpv3.ExtAuthz_HttpService{HttpService: s}
	return f
}

// ExtAuthzTCP returns the filter for connections.
func ExtAuthzTCP(name string, p policy.Provider, agent AgentProvider) *tcpv3.ExtAuthz {
	f := &tcpv3.ExtAuthz{
		StatPrefix:            "tcp.",
		FailureModeAllow:      p.FailOpen,
		FilterEnabledMetadata: matched(tcpRBAC, name),
		TransportApiVersion:   corev3.ApiVersion_V3,
		IncludeTlsSession:     p.Type == "agent",
		GrpcService:           grpc(name, p, agent),
	}
	if p.Type == "agent" {
		f.MetadataContextNamespaces = agent.Filters
	}
	return f
}

// ExtAuthzUnused returns placeholder filters for a workload without a provider. They call a cluster that does not
// exist, and so deny, if the preceding RBAC filter matches something after all.
func ExtAuthzUnused() (*httpv3.ExtAuthz, *tcpv3.ExtAuthz) {
	none := policy.Provider{Type: "grpc", Service: "none.invalid", Port: 1}
	tcp := ExtAuthzTCP("", none, AgentProvider{})
	none.Type = "http" // Envoy makes a client for every request, and one for gRPC costs more
	return ExtAuthzHTTP("", none, AgentProvider{}), tcp
}

// ExtAuthzAlone makes a filter call its provider for anything that the preceding RBAC filter matched, for any provider.
// A proxy receives the two filters separately. While it has one new and one old, or has rejected one, no request that
// CUSTOM matches may pass unchecked.
func ExtAuthzAlone(f proto.Message) proto.Message {
	switch f := f.(type) {
	case *httpv3.ExtAuthz:
		f.FilterEnabledMetadata = matching(httpRBAC, allPolicies)
	case *tcpv3.ExtAuthz:
		f.FilterEnabledMetadata = matching(tcpRBAC, allPolicies)
	}
	return f
}

// matched matches the metadata that the RBAC filter sets when a policy of exactly this provider has matched. Policy
// names continue with "ns[" after the provider's, and "[" cannot occur in a longer provider name with the same prefix.
func matched(filter, provider string) *matcherv3.MetadataMatcher {
	return matching(filter, PolicyPrefix(provider)+"ns[")
}

// matching matches a policy whose name has the prefix.
func matching(filter, begin string) *matcherv3.MetadataMatcher {
	return rbacMetadata(filter, stringValue(prefix(begin)), effectiveID)
}

// grpc returns the gRPC service of a provider. The node's agent also gets the metadata that it needs to decide.
func grpc(name string, p policy.Provider, agent AgentProvider) *corev3.GrpcService {
	s := &corev3.GrpcService_EnvoyGrpc{ClusterName: clusterName(p, agent.Cluster)}
	g := &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{EnvoyGrpc: s}, Timeout: timeout(p)}
	tell := func(key, value string) {
		g.InitialMetadata = append(g.InitialMetadata, &corev3.HeaderValue{Key: key, Value: value})
	}
	if agent.BehindZtunnel {
		tell(WaypointPeerKey, "%FILTER_STATE("+WaypointPeerKey+":PLAIN)%")
	}
	if p.Type != "agent" {
		s.Authority = host(p)
		return g
	}
	tell(MetadataProvider, strings.ReplaceAll(name, "%", "%%")) // Envoy would take % for the start of a command
	tell(MetadataRemote, "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%")
	if agent.Port != 0 {
		tell(MetadataPort, strconv.Itoa(int(agent.Port)))
	}
	if agent.Service != "" {
		tell(MetadataService, agent.Service)
	}
	return g
}

func timeout(p policy.Provider) *durationpb.Duration {
	if p.Timeout <= 0 {
		return durationpb.New(defaultTimeout)
	}
	return durationpb.New(p.Timeout)
}

// host is the service without its namespace.
func host(p policy.Provider) string { return p.Service[strings.LastIndexByte(p.Service, '/')+1:] }

func clusterName(p policy.Provider, agentCluster string) string {
	if p.Type == "agent" {
		return agentCluster
	}
	return fmt.Sprintf("outbound|%d||%s", p.Port, host(p))
}

// patterns parses Istio's header name patterns: x, x* or *x.
func patterns(names []string) *matcherv3.ListStringMatcher {
	if len(names) == 0 {
		return nil
	}
	l := &matcherv3.ListStringMatcher{}
	for _, name := range names {
		s := exact(name)
		if name == "*" {
			s = regex(anything)
		} else if begin, ok := strings.CutSuffix(name, "*"); ok {
			s = prefix(begin)
		} else if end, ok := strings.CutPrefix(name, "*"); ok {
			s = suffix(end)
		}
		s.IgnoreCase = name != "*"
		l.Patterns = append(l.Patterns, s)
	}
	return l
}

// ProviderCluster returns a provider's cluster, or nil for the node's agent, which Envoy already has a cluster for.
func ProviderCluster(p policy.Provider) (*clusterv3.Cluster, error) {
	if p.Type == "agent" {
		return nil, nil
	}
	name := clusterName(p, "")
	c := &clusterv3.Cluster{
		Name:                 name,
		ConnectTimeout:       durationpb.New(10 * time.Second),
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STRICT_DNS},
		LoadAssignment: &endpointv3.ClusterLoadAssignment{ClusterName: name, Endpoints: []*endpointv3.LocalityLbEndpoints{{
			LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{
				Address: socketAddress(host(p), uint32(p.Port)),
			}}}},
		}}},
	}
	if p.Type == "grpc" {
		options, err := anypb.New(&protocolv3.HttpProtocolOptions{
			UpstreamProtocolOptions: &protocolv3.HttpProtocolOptions_ExplicitHttpConfig_{
				ExplicitHttpConfig: &protocolv3.HttpProtocolOptions_ExplicitHttpConfig{
					ProtocolConfig: &protocolv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{
						Http2ProtocolOptions: &corev3.Http2ProtocolOptions{},
					},
				},
			},
		})
		if err != nil {
			return nil, fmt.Errorf("options of cluster %s: %w", name, err)
		}
		c.TypedExtensionProtocolOptions = map[string]*anypb.Any{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options}
	}
	return c, nil
}
