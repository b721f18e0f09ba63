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
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// Settings is a validated Config.
type Settings struct {
	config      Config // with defaults
	passthrough bool
	namespace   string             // see SetFileNamespace
	kubeconfigs []string           // of config.Clusters; empty: in-cluster
	injection   *injectionSettings // nil without mesh.injection
	networks    []netip.Prefix     // of config.ClusterNetworks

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
	if err := checkZtunnel(c.Ztunnel); err != nil {
		return nil, err
	}
	if err := checkEgressNamespaces(c.EgressNamespaces); err != nil {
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
	names = collect.Map(s.config.Clusters, func(c ClusterConfig) string { return c.Name })
	if len(s.config.Files) > 0 {
		names = append(names, registry.Files)
	}
	return names
}

// Names returns the root namespace and the cluster domain, which secure naming uses without the group `naming`.
func (s *Settings) Names() (root, domain string) {
	return s.config.RootNamespace, s.config.ClusterDomain
}

func checkEgressNamespaces(all []string) error {
	for _, namespace := range all {
		if namespace != "*" && len(validation.IsDNS1123Label(namespace)) > 0 {
			return fmt.Errorf("mesh.egressNamespaces: %.80q is not a namespace or \"*\"", namespace)
		}
	}
	return nil
}

// SetFileNamespace sets the namespace of the files' objects that name none.
func (s *Settings) SetFileNamespace(namespace string) { s.namespace = namespace }

func (s *Settings) fileNamespace() string { return cmp.Or(s.namespace, "default") }

// FileSources returns the mesh's part of the files that a server reads.
func (s *Settings) FileSources() policyserver.FileSources {
	return policyserver.FileSources{
		Mesh: s.config.Files, KumaOff: !s.config.Kuma.On(), Proxies: true, Passthrough: s.passthrough,
		Sidecars: s.config.EnforcesRegistryOnly(),
	}
}

// scopeOf returns the cluster whose clients may use what a cluster has, or "" for all. Envoy clients use only their own
// cluster's endpoints.
func (s *Settings) scopeOf(cluster string) string {
	if cluster == registry.Files || len(s.config.Clusters) == 1 {
		return ""
	}
	return cluster
}

// writtenByAdmins reports whether an object comes from a file or from the root namespace, and so from no tenant.
func (s *Settings) writtenByAdmins(o *registry.Object) bool {
	return o.Cluster == registry.Files || o.Namespace == s.config.RootNamespace
}

// namesOf returns the DNS names that a Service has in its own namespace, the full one first.
func (s *Settings) namesOf(service registry.Name) []string {
	short := service.Name + "." + service.Namespace
	return []string{short + ".svc." + s.config.ClusterDomain, short + ".svc", short, service.Name}
}

// indexRules indexes DestinationRules.
func (s *Settings) indexRules(all []*registry.Object) *destinationrule.Index {
	return destinationrule.NewIndex(all, destinationrule.Config{
		RootNamespace: s.config.RootNamespace, ClusterDomain: s.config.ClusterDomain,
		Scope: s.scopeOf,
	})
}

// serviceScopes returns the rules that select the global Services.
func (s *Settings) serviceScopes() wds.Scopes {
	var rules []wds.ScopeConfig
	if z := s.config.Ztunnel; z != nil {
		rules = z.ServiceScopeConfigs
	}
	scopes, _, _ := wds.NewScopes(rules) // Parse has checked them
	return scopes
}

// registryKinds returns the kinds that the registry reads besides its built-in ones.
func (s *Settings) registryKinds() []*registry.Kind {
	kinds := []*registry.Kind{destinationrule.Kind}
	if s.config.Ztunnel != nil {
		kinds = append(kinds, wds.Gateways)
	}
	if s.config.EnforcesRegistryOnly() {
		kinds = append(kinds, registry.Sidecars)
	}
	return append(kinds, s.kumaKinds()...)
}

// kumaKinds returns the kinds that Kuma's permissions need besides the built-in ones.
func (s *Settings) kumaKinds() []*registry.Kind {
	if !s.config.Kuma.On() {
		return nil
	}
	return append(slices.Clone(kuma.Kinds), kuma.Selectors)
}
