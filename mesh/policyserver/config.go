package policyserver

import (
	"fmt"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/policy"
)

// Config lists the sources of policies and the settings that apply to all of them.
type Config struct {
	// Files lists up to 1,000 files or directories of Istio security policies; other objects are ignored. Directories
	// are searched recursively for `*.yaml`, `*.yml` and `*.json`, following links and skipping hidden names. A
	// directory with a kustomization is built. Changes are reloaded; a broken file or directory keeps its last good
	// contents. Limits: 10,000 files, 16 MiB each, 256 MiB in total.
	Files []string `json:"files,omitempty"`
	// DefaultNamespace is the namespace of file objects that name none. Default "default".
	DefaultNamespace string `json:"defaultNamespace,omitempty"`
	// Clusters lists the clusters whose policies are watched. A cluster's agents get none until it has synced.
	Clusters []ClusterConfig `json:"clusters,omitempty"`
	// IsolateClusters applies the policies and Kuma objects of each of several clusters only to its own workloads. By
	// default, workloads also inherit the restrictions of other clusters (docs/clusters/one-ca.md).
	IsolateClusters bool `json:"isolateClusters,omitempty"`
	// RootNamespace is the namespace of mesh-wide policies. A change needs a restart. Default: from `meshConfig`, else
	// istio-system.
	RootNamespace string `json:"rootNamespace,omitempty"`
	// MeshConfig is an Istio mesh config file, reloaded on change. It supplies rootNamespace, trustDomainAliases,
	// extensionProviders, pathNormalization, meshMTLS and outboundTrafficPolicy; this group takes precedence.
	MeshConfig string `json:"meshConfig,omitempty"`
	// Providers are up to 1,000 external authorizers for CUSTOM policies. The path and header keys apply only to type
	// http.
	Providers []ProviderConfig `json:"providers,omitempty"`
	// SeveralProviders lets one workload's CUSTOM policies name several providers. Otherwise matching requests are
	// denied, as in Istio.
	SeveralProviders bool `json:"severalProviders,omitempty"`
	// PathNormalization is NONE, BASE, MERGE_SLASHES or DECODE_AND_MERGE_SLASHES. Default: from `meshConfig`, else
	// BASE.
	PathNormalization string `json:"pathNormalization,omitempty"`
	// MeshMTLS restricts the mutual TLS between Envoy proxies. Default: from `meshConfig`.
	MeshMTLS policy.MeshTLS `json:"meshMTLS,omitzero"`
	// Compat is `istio` to match spellings as Istio 1.32 does. A sidecar's restrictions then miss a decoded path, and
	// a host with another port. An ALLOW ignores the method's case.
	Compat string `json:"compat,omitempty"`
	// Waypoints lists up to 1,000 waypoints that may serve Services of other namespaces. Any other workload whose
	// `gateway.services` names one denies all requests.
	Waypoints []WaypointConfig `json:"waypoints,omitempty"`
	// JWKS controls how the server fetches each jwksUri, which it does every 45 seconds. Keys are cached in
	// policy-keys.json in `state.dir`.
	JWKS JWKSConfig `json:"jwks,omitzero"`
	// Webhook enables the validating admission webhook (deploy/kubernetes/policy/webhook.yaml).
	Webhook *WebhookConfig `json:"webhook,omitempty"`
}

// ClusterConfig is a cluster whose policies are watched.
type ClusterConfig struct {
	// Name is an entry of `clusters` with API server access. Required.
	Name string `json:"name"`
	// Status is `write` (default) for the leader to write object statuses, or `none` if istiod does.
	Status string `json:"status,omitempty"`
	// LinkerdStatus is the same for Linkerd's kinds: `none` if Linkerd's policy controller writes them. A route attaches
	// only once its status accepts it. Default: as `status`.
	LinkerdStatus string `json:"linkerdStatus,omitempty"`
}

// ProviderConfig is an external authorizer.
type ProviderConfig struct {
	// Name matches spec.provider.name in policies. Required.
	Name string `json:"name"`
	// Type is grpc, http or agent (the local agent, applying the workload's other policies). Required.
	Type string `json:"type"`
	// Service is HOST or NAMESPACE/HOST. Required for grpc and http.
	Service string `json:"service,omitempty"`
	// Port is required for grpc and http.
	Port int `json:"port,omitempty"`
	// Timeout is at most 1h. Default 600s.
	Timeout string `json:"timeout,omitempty"`
	// FailOpen allows requests when the provider fails.
	FailOpen bool `json:"failOpen,omitempty"`
	// StatusOnError is the HTTP status when it fails: 200 to 599. Default 403.
	StatusOnError int `json:"statusOnError,omitempty"`
	// MaxBodyBytes is how much of the request body is sent. Default 0.
	MaxBodyBytes uint32 `json:"maxBodyBytes,omitempty"`
	// PartialBody truncates a longer body instead of responding 413.
	PartialBody bool `json:"partialBody,omitempty"`
	// PackAsBytes sends the body as bytes instead of text (grpc).
	PackAsBytes bool `json:"packAsBytes,omitempty"`
	// PathPrefix is prepended to the request path.
	PathPrefix string `json:"pathPrefix,omitempty"`
	// IncludeRequestHeaders are sent besides Host, Method, Path and Authorization.
	IncludeRequestHeaders []string `json:"includeRequestHeaders,omitempty"`
	// IncludeAdditionalHeaders are fixed headers to send.
	IncludeAdditionalHeaders map[string]string `json:"includeAdditionalHeaders,omitempty"`
	// HeadersToUpstreamOnAllow are response headers passed to the workload.
	HeadersToUpstreamOnAllow []string `json:"headersToUpstreamOnAllow,omitempty"`
	// HeadersToDownstreamOnAllow are response headers passed to an allowed client.
	HeadersToDownstreamOnAllow []string `json:"headersToDownstreamOnAllow,omitempty"`
	// HeadersToDownstreamOnDeny are response headers passed to a denied client. Default: all.
	HeadersToDownstreamOnDeny []string `json:"headersToDownstreamOnDeny,omitempty"`
}

// JWKSConfig controls how JWT signing keys are fetched.
type JWKSConfig struct {
	// AllowHTTP accepts http URLs, which lets an on-path attacker forge tokens.
	AllowHTTP bool `json:"allowHTTP,omitempty"`
	// AllowNetworks lists up to 100 CIDRs to allow although they are loopback, link-local or otherwise restricted.
	AllowNetworks []string `json:"allowNetworks,omitempty"`
	// Roots is a PEM file that verifies JWKS servers, read at startup. Default: system roots. Write access allows
	// forging tokens.
	Roots string `json:"roots,omitempty"`
	// UseProxy fetches through HTTPS_PROXY. Policy authors can then reach the private networks behind that proxy. The
	// server still resolves and checks each name, and asks the proxy for the IP address.
	UseProxy bool `json:"useProxy,omitempty"`
	// ProxyHosts lists the DNS names for which HTTPS_PROXY is asked by name, also without `useProxy`. The server neither
	// resolves nor checks them.
	ProxyHosts []string `json:"proxyHosts,omitempty"`
}

// WebhookConfig configures the validating admission webhook.
type WebhookConfig struct {
	// Listen is the HTTPS address. Required. The name that the API server calls must be in `serverNames`.
	Listen string `json:"listen"`
	// Configuration is the ValidatingWebhookConfiguration whose caBundle the leader maintains. Default chancery-policy.
	Configuration string `json:"configuration,omitempty"`
	// Cluster is the entry of `policy.clusters` that calls it. Default: the only one.
	Cluster string `json:"cluster,omitempty"`
}

// WaypointConfig lets a waypoint serve Services of other namespaces, and so read the policies that target them.
type WaypointConfig struct {
	// ServiceAccount is the waypoint's, as NAMESPACE/NAME. Required.
	ServiceAccount string `json:"serviceAccount"`
	// Namespaces lists the other namespaces that its `gateway.services` may name. Required.
	Namespaces []string `json:"namespaces"`
}

// Paths are the fields that name files.
func (c *Config) Paths() (all []*string) {
	for i := range c.Files {
		all = append(all, &c.Files[i])
	}
	return append(all, &c.MeshConfig, &c.JWKS.Roots)
}

// Read returns the input files, for the check that no path has two uses.
func (c *Config) Read() (all []config.File) {
	for i, path := range c.Files {
		all = append(all, config.File{Field: fmt.Sprintf("policy.files[%d]", i), Path: path})
	}
	return append(all, config.File{Field: "policy.meshConfig", Path: c.MeshConfig}, config.File{
		Field: "policy.jwks.roots", Path: c.JWKS.Roots,
	})
}
