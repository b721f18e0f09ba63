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
	withDefaults := *c
	p.webhook = &withDefaults
	config.SetDefault(&withDefaults.Configuration, "chancery-policy")
	switch {
	case c.Listen == "":
		return errors.New(".webhook.listen is missing; set an address such as 0.0.0.0:9444")
	case !isNamespace(withDefaults.Configuration):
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

// Files returns the paths of policy.files.
func (p *Settings) Files() []string {
	return p.config.Files
}
