package control

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Config is the group `mesh`.
type Config struct {
	// Clusters lists the clusters whose services are watched. They also feed secure naming. Proxies get nothing until
	// all have synced.
	Clusters []ClusterConfig `json:"clusters,omitempty"`
	// Files lists files or directories with further Services, EndpointSlices, pods, ServiceEntries, WorkloadEntries,
	// DestinationRules, Sidecars and kuma.io objects, which count in every cluster. They are read and reloaded like
	// `policy.files`.
	Files []string `json:"files,omitempty"`
	// Passthrough lets a proxy's connections to unknown addresses leave unchanged. Default true; required if
	// `kuma.mode` is enforce.
	Passthrough *bool `json:"passthrough,omitempty"`
	// EgressNamespaces lists the namespaces that may open hosts and addresses outside the mesh although an admin has
	// turned passthrough off (docs/traffic/gateways.md#who-can-open-what), or is ["*"] for all. It also applies to
	// files, and to the root namespace if `passthrough` is false. Default none.
	EgressNamespaces []string `json:"egressNamespaces,omitempty"`
	// ClusterNetworks lists the networks of pods and Services, such as 10.0.128.0/18, which no wildcard host may
	// resolve into. For a pod or Service outside them, its whole /16 (for IPv6, its /48) is excluded. Default none.
	ClusterNetworks []string `json:"clusterNetworks,omitempty"`
	// EnforceRegistryOnly applies the outboundTrafficPolicy REGISTRY_ONLY of Sidecars and of `policy.meshConfig`.
	// Default true.
	EnforceRegistryOnly *bool `json:"enforceRegistryOnly,omitempty"`
	// Kuma configures Kuma's permissions for external services.
	Kuma kuma.Config `json:"kuma,omitzero"`
	// RootNamespace holds the DestinationRules that apply in all namespaces. Default istio-system.
	RootNamespace string `json:"rootNamespace,omitempty"`
	// ClusterDomain is the DNS domain of Services. Default cluster.local.
	ClusterDomain string `json:"clusterDomain,omitempty"`
	// Ztunnel serves workloads and policies to ztunnel on `listen`. Gateways are then watched too.
	Ztunnel *ZtunnelConfig `json:"ztunnel,omitempty"`
	// Global lets injected proxies fail over to other clusters for global Services
	// (docs/clusters/layouts.md#global-services).
	Global *GlobalConfig `json:"global,omitempty"`
	// Injection enables the webhook that adds proxies to pods (docs/traffic/injection.md).
	Injection *InjectionConfig `json:"injection,omitempty"`
}

// ClusterConfig is a watched cluster.
type ClusterConfig struct {
	// Name is an entry of `clusters` with API server access. Required.
	Name string `json:"name"`
	// Network names the clusters whose pods can reach each other. Default: one network for all.
	Network string `json:"network,omitempty"`
}

// Paths are the fields that name files.
func (c *Config) Paths() (all []*string) {
	if c == nil {
		return nil
	}
	for i := range c.Files {
		all = append(all, &c.Files[i])
	}
	return all
}

// Read returns the input files, for the check that no path has two uses.
func (c *Config) Read() (all []config.File) {
	for i, path := range c.Paths() {
		all = append(all, config.File{Field: fmt.Sprintf("mesh.files[%d]", i), Path: *path})
	}
	return all
}

// EnforcesRegistryOnly returns EnforceRegistryOnly or its default. c may be nil.
func (c *Config) EnforcesRegistryOnly() bool {
	return c == nil || c.EnforceRegistryOnly == nil || *c.EnforceRegistryOnly
}

// Settings is a validated Config.
type Settings struct {
	config      Config // with defaults
	passthrough bool
	namespace   string         // see SetFileNamespace
	kubeconfigs []string       // of config.Clusters; empty: in-cluster
	injection   *injection     // may be nil
	networks    []netip.Prefix // of config.ClusterNetworks

	global      []global.Cluster  // the entries of mesh.global.clusters
	globalNames map[string]string // see GlobalNames; by watched cluster, or by "" if there are only files
}

// withDefaults returns the settings for a config, without validating it.
func withDefaults(c *Config) *Settings {
	s := &Settings{config: *c, passthrough: c.Passthrough == nil || *c.Passthrough}
	s.config.RootNamespace = cmp.Or(c.RootNamespace, "istio-system")
	s.config.ClusterDomain = cmp.Or(c.ClusterDomain, "cluster.local")
	return s
}

// Parse validates the group. It returns nil if the group is absent.
func Parse(c *Config, known *clusters.Clusters) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	s := withDefaults(c)
	if err := c.Kuma.Check(); err != nil {
		return nil, fmt.Errorf("mesh.kuma.%w", err)
	}
	switch {
	case len(c.Clusters)+len(c.Files) == 0:
		return nil, errors.New("mesh: clusters and files are both empty; set one, or remove mesh")
	case c.Kuma.Mode == kuma.Enforce && c.Passthrough == nil:
		return nil, errors.New("mesh.passthrough: required with kuma.mode enforce; set it to false, or to true to let " +
			"clients bypass the permissions by dialing an address directly")
	case slices.Contains(c.Files, ""):
		return nil, errors.New("mesh.files: an entry is empty")
	case len(validation.IsDNS1123Label(s.config.RootNamespace)) > 0:
		return nil, fmt.Errorf("mesh.rootNamespace: invalid namespace %.80q", c.RootNamespace)
	case len(validation.IsDNS1123Subdomain(s.config.ClusterDomain)) > 0:
		return nil, fmt.Errorf("mesh.clusterDomain: invalid DNS name %.80q", c.ClusterDomain)
	}
	if err := cmp.Or(c.Ztunnel.validate(), checkEgressNamespaces(c.EgressNamespaces)); err != nil {
		return nil, err
	}
	for _, text := range c.ClusterNetworks {
		network, err := netip.ParsePrefix(text)
		if err != nil || network.Addr().Is4In6() {
			return nil, fmt.Errorf("mesh.clusterNetworks: %.80q is not a network such as 10.0.128.0/18", text)
		}
		s.networks = append(s.networks, network.Masked())
	}
	for i, one := range c.Clusters {
		field := fmt.Sprintf("mesh.clusters[%d].name", i)
		if one.Name == "" || slices.ContainsFunc(c.Clusters[:i],
			func(o ClusterConfig) bool { return o.Name == one.Name }) {
			return nil, fmt.Errorf("%s: is missing or listed twice", field)
		}
		found, err := known.WithServer(field, one.Name)
		if err != nil {
			return nil, err
		}
		s.kubeconfigs = append(s.kubeconfigs, found.Kubeconfig)
	}
	var err error
	s.injection, err = parseInjection(c.Injection, known)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Clusters returns the names of the registry's clusters, including that of the files.
func (s *Settings) Clusters() (names []string) {
	if s == nil {
		return nil
	}
	names = collect.Map(s.config.Clusters, func(c ClusterConfig) string { return c.Name })
	if len(s.config.Files) > 0 {
		names = append(names, registry.Files)
	}
	return names
}

// Names returns the root namespace and the cluster domain, which secure naming uses without the group `naming`.
func (s *Settings) Names() (root, domain string) {
	if s == nil {
		return "", ""
	}
	return s.config.RootNamespace, s.config.ClusterDomain
}
