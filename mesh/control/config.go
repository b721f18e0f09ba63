package control

import (
	"fmt"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/wds"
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

// EnforcesRegistryOnly returns EnforceRegistryOnly or its default.
func (c *Config) EnforcesRegistryOnly() bool {
	return c.EnforceRegistryOnly == nil || *c.EnforceRegistryOnly
}

// ZtunnelConfig is the group `mesh.ztunnel`.
type ZtunnelConfig struct {
	// ServiceScopeConfigs selects the GLOBAL services, as in Istio's mesh config. Default: those labeled
	// istio.io/global=true.
	ServiceScopeConfigs []wds.ScopeConfig `json:"serviceScopeConfigs,omitempty"`
	// SingleCluster sends each ztunnel only its own cluster, and no scope.
	SingleCluster bool `json:"singleCluster,omitempty"`
	// GatewayNamespaces may hold east-west Gateways, besides the root namespace. Their writers control the way into a
	// network.
	GatewayNamespaces []string `json:"gatewayNamespaces,omitempty"`
}

// checkZtunnel validates the group, which may be absent.
func checkZtunnel(z *ZtunnelConfig) error {
	if z == nil {
		return nil
	}
	if _, _, err := wds.NewScopes(z.ServiceScopeConfigs); err != nil {
		return fmt.Errorf("mesh.ztunnel.%w", err)
	}
	for i, name := range z.GatewayNamespaces {
		if len(validation.IsDNS1123Label(name)) > 0 {
			return fmt.Errorf("mesh.ztunnel.gatewayNamespaces[%d]: invalid namespace %.80q", i, name)
		}
	}
	return nil
}
