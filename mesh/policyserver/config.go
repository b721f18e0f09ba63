package policyserver

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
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

// Paths are the fields that name files.
func (c *Config) Paths() (all []*string) {
	if c == nil {
		return nil
	}
	for i := range c.Files {
		all = append(all, &c.Files[i])
	}
	return append(all, &c.MeshConfig, &c.JWKS.Roots)
}

// Read returns the input files, for the check that no path has two uses.
func (c *Config) Read() (all []config.File) {
	if c == nil {
		return nil
	}
	for i, path := range c.Files {
		all = append(all, config.File{Field: fmt.Sprintf("policy.files[%d]", i), Path: path})
	}
	return append(all, config.File{Field: "policy.meshConfig", Path: c.MeshConfig}, config.File{
		Field: "policy.jwks.roots", Path: c.JWKS.Roots,
	})
}

// Bounds of a config.
const (
	maxPaths     = 1000
	maxProviders = 1000
	maxNetworks  = 100
)

// Settings is a validated Config.
type Settings struct {
	config    Config
	clusters  []cluster
	mesh      policy.Mesh // only what the config sets
	networks  []netip.Prefix
	webhook   *WebhookConfig // with defaults
	webhookOf int            // the index in clusters of the cluster that calls the webhook
}

// cluster is a watched cluster.
type cluster struct {
	name, kubeconfig      string // no kubeconfig: inCluster
	status, linkerdStatus bool   // the server writes the statuses of Istio's and of Linkerd's kinds
}

// Parse validates the group `policy`. It returns nil if the group is absent.
func Parse(c *Config, known *clusters.Clusters) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	p := &Settings{config: *c}
	// Each check's error starts with the rest of the key, such as ".files", or with a colon.
	for _, check := range []func() error{p.checkSources, p.checkMesh, p.checkProviders, p.checkKeys,
		func() error { return p.checkClusters(known) }, p.checkWebhook, p.checkWaypoints} {
		if err := check(); err != nil {
			return nil, fmt.Errorf("policy%w", err)
		}
	}
	return p, nil
}

func (p *Settings) checkSources() error {
	c := &p.config
	switch {
	case len(c.Files)+len(c.Clusters) == 0:
		return errors.New(": files and clusters are both empty; set one, or remove policy")
	case len(c.Files) > maxPaths:
		return fmt.Errorf(".files: %d paths; the limit is %d, so list a directory instead", len(c.Files), maxPaths)
	}
	for i, f := range c.Files {
		if f == "" {
			return fmt.Errorf(".files[%d] is empty; it must be a file or a directory", i)
		}
		if slices.Contains(c.Files[:i], f) {
			return fmt.Errorf(".files[%d]: %s is listed twice", i, f)
		}
	}
	config.SetDefault(&c.DefaultNamespace, "default")
	if !isNamespace(c.DefaultNamespace) {
		return fmt.Errorf(".defaultNamespace: %.80q is not a valid namespace name", c.DefaultNamespace)
	}
	return nil
}

func isNamespace(s string) bool { return !strings.Contains(s, "/") && naming.CheckName(s+"/x") == nil }

func (p *Settings) checkMesh() error {
	c := &p.config
	if c.RootNamespace != "" && !isNamespace(c.RootNamespace) {
		return fmt.Errorf(".rootNamespace: %.80q is not a valid namespace name", c.RootNamespace)
	}
	p.mesh = policy.Mesh{
		RootNamespace: c.RootNamespace, SeveralProviders: c.SeveralProviders,
		Paths: policy.PathNormalization(c.PathNormalization), Compat: c.Compat, TLS: c.MeshMTLS,
	}
	if err := c.MeshMTLS.Check(); err != nil {
		return fmt.Errorf(".meshMTLS.%w", err)
	}
	all := []policy.PathNormalization{"", policy.PathNone, policy.PathBase, policy.PathMerge, policy.PathDecodeMerge}
	if !slices.Contains(all, p.mesh.Paths) {
		return fmt.Errorf(".pathNormalization: %.80q must be one of %s, %s, %s or %s",
			c.PathNormalization, all[1], all[2], all[3], all[4])
	}
	if c.Compat != "" && c.Compat != "istio" {
		return fmt.Errorf(".compat: %.80q must be istio or unset", c.Compat)
	}
	return nil
}

func (p *Settings) checkProviders() error {
	if n := len(p.config.Providers); n > maxProviders {
		return fmt.Errorf(".providers: %d providers; the limit is %d", n, maxProviders)
	}
	p.mesh.Providers = map[string]policy.Provider{}
	for i := range p.config.Providers {
		c := &p.config.Providers[i]
		out, err := parseProvider(c)
		if err != nil {
			return fmt.Errorf(".providers[%d].%w", i, err)
		}
		if _, twice := p.mesh.Providers[c.Name]; twice {
			return fmt.Errorf(".providers[%d].name: %q is listed twice", i, c.Name)
		}
		p.mesh.Providers[c.Name] = out
	}
	return nil
}

func parseProvider(c *ProviderConfig) (policy.Provider, error) {
	out := policy.Provider{
		Type: c.Type, Service: c.Service, Port: uint16(c.Port), FailOpen: c.FailOpen, StatusOnError: c.StatusOnError,
		MaxBodyBytes: c.MaxBodyBytes, PartialBody: c.PartialBody,
		PackAsBytes: c.PackAsBytes, PathPrefix: c.PathPrefix, IncludeRequestHeaders: c.IncludeRequestHeaders,
		IncludeAdditionalHeaders: c.IncludeAdditionalHeaders,
		HeadersToUpstreamOnAllow: c.HeadersToUpstreamOnAllow, HeadersToDownstreamOnAllow: c.HeadersToDownstreamOnAllow,
		HeadersToDownstreamOnDeny: c.HeadersToDownstreamOnDeny,
	}
	if c.Name == "" || len(c.Name) > 253 {
		return out, errors.New("name: must be the name that policies use for the provider, at most 253 bytes")
	}
	var err error
	out.Timeout, err = config.Duration("timeout", c.Timeout)
	if err != nil {
		return out, err
	}
	requestHeaders := len(c.IncludeRequestHeaders) + len(c.IncludeAdditionalHeaders)
	allowHeaders := len(c.HeadersToUpstreamOnAllow) + len(c.HeadersToDownstreamOnAllow)
	hasHTTPKeys := c.PathPrefix != "" || requestHeaders+allowHeaders+len(c.HeadersToDownstreamOnDeny) > 0
	ns, host, hasNamespace := strings.Cut(c.Service, "/")
	if !hasNamespace {
		ns = "x" // any valid namespace, so that CheckName tests only the host
		host = c.Service
	}
	switch {
	case !slices.Contains([]string{"grpc", "http", "agent"}, c.Type):
		return out, fmt.Errorf("type: %.80q must be grpc, http or agent", c.Type)
	case c.Type == "agent" && (c.Service != "" || c.Port != 0):
		return out, errors.New("service, port: a provider of type agent runs on the node itself; remove them")
	case c.Type != "agent" && naming.CheckName(ns+"/"+host) != nil:
		return out, fmt.Errorf("service: %.80q must be HOST or NAMESPACE/HOST", c.Service)
	case c.Type != "agent" && (c.Port < 1 || c.Port > 65535):
		return out, fmt.Errorf("port: %d must be between 1 and 65535", c.Port)
	case c.Type != "http" && hasHTTPKeys:
		return out, fmt.Errorf("pathPrefix and headers apply only to type http; remove them for %s", c.Type)
	case c.PathPrefix != "" && !strings.HasPrefix(c.PathPrefix, "/"):
		return out, fmt.Errorf("pathPrefix: %.80q must start with /", c.PathPrefix)
	case c.StatusOnError != 0 && (c.StatusOnError < 200 || c.StatusOnError > 599):
		return out, fmt.Errorf("statusOnError: %d must be an HTTP status between 200 and 599", c.StatusOnError)
	case out.Timeout > time.Hour:
		return out, fmt.Errorf("timeout: %s must be at most 1h", text.FlagValue(out.Timeout))
	case c.MaxBodyBytes == 0 && (c.PartialBody || c.PackAsBytes):
		return out, errors.New("partialBody, packAsBytes: no body is sent without maxBodyBytes; set it, or remove them")
	}
	return out, nil
}

func (p *Settings) checkKeys() error {
	for i, name := range p.config.JWKS.ProxyHosts {
		if len(validation.IsDNS1123Subdomain(strings.ToLower(name))) > 0 {
			return fmt.Errorf(".jwks.proxyHosts[%d]: %.80q must be a DNS name, without a wildcard or a port", i, name)
		}
	}
	if n := len(p.config.JWKS.AllowNetworks); n > maxNetworks {
		return fmt.Errorf(".jwks.allowNetworks: %d networks; the limit is %d", n, maxNetworks)
	}
	for i, text := range p.config.JWKS.AllowNetworks {
		net, err := netip.ParsePrefix(text)
		if err != nil || net != net.Masked() {
			return fmt.Errorf(".jwks.allowNetworks[%d]: %.80q must be a CIDR, such as 10.0.0.0/8", i, text)
		}
		p.networks = append(p.networks, net)
	}
	return nil
}

func (p *Settings) checkClusters(known *clusters.Clusters) error {
	for i, c := range p.config.Clusters {
		field := fmt.Sprintf(".clusters[%d]", i)
		if c.Name == "" {
			return fmt.Errorf("%s.name is missing; it must name an entry of `clusters`", field)
		}
		k, err := known.WithServer(field+".name", c.Name)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(p.clusters, func(o cluster) bool { return o.name == c.Name }) {
			return fmt.Errorf("%s.name: %q is listed twice", field, c.Name)
		}
		if c.Status != "" && c.Status != "write" && c.Status != "none" {
			return fmt.Errorf("%s.status: %.80q must be write or none", field, c.Status)
		}
		if c.LinkerdStatus != "" && c.LinkerdStatus != "write" && c.LinkerdStatus != "none" {
			return fmt.Errorf("%s.linkerdStatus: %.80q must be write or none", field, c.LinkerdStatus)
		}
		p.clusters = append(p.clusters, cluster{
			c.Name, k.Kubeconfig, c.Status != "none", cmp.Or(c.LinkerdStatus, c.Status) != "none",
		})
	}
	return nil
}

func (p *Settings) checkWebhook() error {
	c := p.config.Webhook
	if c == nil {
		return nil
	}
	own := *c
	p.webhook = &own
	config.SetDefault(&own.Configuration, "chancery-policy")
	switch {
	case c.Listen == "":
		return errors.New(".webhook.listen is missing; set an address such as 0.0.0.0:9444")
	case !isNamespace(own.Configuration):
		return fmt.Errorf(".webhook.configuration: %.80q is not a valid ValidatingWebhookConfiguration name",
			c.Configuration)
	case c.Cluster == "" && len(p.clusters) != 1:
		return fmt.Errorf(".webhook.cluster is missing: policy.clusters has %d entries; name one", len(p.clusters))
	}
	if c.Cluster != "" {
		p.webhookOf = slices.IndexFunc(p.clusters, func(o cluster) bool { return o.name == c.Cluster })
	}
	if p.webhookOf < 0 {
		return fmt.Errorf(".webhook.cluster: %.80q is not in policy.clusters", c.Cluster)
	}
	return config.CheckAddress(".webhook.listen", c.Listen)
}
