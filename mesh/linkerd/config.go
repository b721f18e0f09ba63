package linkerd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// Config is the group `linkerd`.
type Config struct {
	linkerd.Config
	// Listen is the gRPC address of the identity and policy services for Linkerd proxies, such as 0.0.0.0:8080. Proxies
	// must reach it directly, not through another Linkerd proxy. Without it, no Linkerd proxy is served.
	Listen string `json:"listen,omitempty"`
	// Cluster is the entry of `clusters` that the proxies run in. Default: the only one. Their tokens have the audience
	// identity.l5d.io, which no cluster may list in `audiences`.
	Cluster string `json:"cluster,omitempty"`
	// ClusterDomain is the DNS domain of Services (Linkerd's clusterDomain), by which proxies ask Linkerd's destination
	// service for their endpoints. Default: what follows `.svc.` in the address at which a proxy reaches this server,
	// or else cluster.local.
	ClusterDomain string `json:"clusterDomain,omitempty"`
	// ProxyEnv holds environment variables that a webhook sets in each new Linkerd proxy, such as
	// LINKERD2_PROXY_IDENTITY_SVC_ADDR. It needs policy.webhook and deploy/kubernetes/linkerd-redirect.
	ProxyEnv map[string]string `json:"proxyEnv,omitempty"`
}

// Settings is a validated Config.
type Settings struct {
	// Mesh has the defaults if the group is not set.
	Mesh linkerd.Settings
	// Listen is empty if no proxies are served. The fields below are then empty too.
	Listen                 string
	Cluster, ClusterDomain string
	// ServerNames are the identities that proxies expect of their control plane.
	ServerNames []string
	Profile     *ca.Profile
}

// Parse validates the group, which may be nil. Proxies get certificates under a variant of the workload profile.
func Parse(c *Config, workload *ca.Profile, all []clusters.Config) (s Settings, err error) {
	if c == nil {
		return Settings{Mesh: linkerd.Defaults()}, nil
	}
	s.Mesh, err = c.Settings()
	if err != nil {
		return s, fmt.Errorf("linkerd.%w", err)
	}
	for name := range c.ProxyEnv {
		if !strings.HasPrefix(name, "LINKERD2_PROXY_") || len(validation.IsEnvVarName(name)) > 0 {
			return s, fmt.Errorf("linkerd.proxyEnv: %.80q is not a variable like LINKERD2_PROXY_POLICY_SVC_ADDR", name)
		}
	}
	s.Mesh.ProxyEnv = c.ProxyEnv
	if c.Listen == "" {
		if c.Cluster != "" {
			return s, errors.New("linkerd.cluster is set, but no proxies are served; set linkerd.listen")
		}
		return s, nil
	}
	if err := config.CheckAddress("linkerd.listen", c.Listen); err != nil {
		return s, err
	}
	s.Cluster, err = pickCluster(c.Cluster, all)
	if err != nil {
		return s, err
	}
	s.Listen = c.Listen
	s.ClusterDomain = c.ClusterDomain
	if s.ClusterDomain != "" && len(validation.IsDNS1123Subdomain(s.ClusterDomain)) > 0 {
		return s, fmt.Errorf("linkerd.clusterDomain: invalid DNS name %.80q", s.ClusterDomain)
	}
	for _, account := range []string{"linkerd-identity", "linkerd-destination"} {
		s.ServerNames = append(s.ServerNames, s.Mesh.Name(s.Mesh.ControlNamespace, account))
	}
	s.Profile, err = workload.ForLinkerd(s.ServerNames[0])
	return s, err
}

// pickCluster returns the cluster of the proxies: the named one, or the only one. It also checks that no cluster
// accepts the audience of their tokens on other APIs.
func pickCluster(name string, all []clusters.Config) (string, error) {
	for i, c := range all {
		if slices.Contains(c.Audiences, csr.LinkerdAudience) {
			return "", fmt.Errorf("clusters[%d].audiences: remove %s; such tokens are accepted only on linkerd.listen. "+
				"If no other API is used, list an unused audience, such as chancery", i, csr.LinkerdAudience)
		}
	}
	switch {
	case name == "" && len(all) == 1:
		return all[0].Name, nil
	case name == "":
		return "", fmt.Errorf("linkerd.cluster is missing: there are %d clusters; name the one with the proxies",
			len(all))
	case !slices.ContainsFunc(all, func(c clusters.Config) bool { return c.Name == name }):
		return "", fmt.Errorf("linkerd.cluster: %.80q is not in clusters", name)
	}
	return name, nil
}
