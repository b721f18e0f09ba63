package meshserver

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/linkerd"
	"github.com/chancery-project/chancery/mesh/policyserver"
	policylinkerd "github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/server"
)

// Settings is a validated Config.
type Settings struct {
	config   *Config
	clusters *clusters.Clusters
	caches   caches
	linkerd  linkerd.Settings
	policies *policyserver.Settings // nil if not configured
	mesh     *control.Settings      // nil if not configured
}

// caches are the files that the mesh writes.
type caches struct {
	policies      string // the last valid version of each policy
	keys          string // the JWKS of request tokens
	meshObjects   string // the last valid version of each rule and permission of the mesh
	globalExports string // each cluster's last known endpoints of global Services
}

func cachesIn(dir string) caches {
	return caches{
		policies: filepath.Join(dir, "policy-objects.json"), keys: filepath.Join(dir, "policy-keys.json"),
		meshObjects: filepath.Join(dir, "mesh-objects.json"), globalExports: filepath.Join(dir, "mesh-global.json"),
	}
}

// SetFileNamespace sets the namespace of the objects in mesh.files that name none. It does nothing without `mesh`.
func SetFileNamespace(of *server.Settings, namespace string) {
	for _, x := range of.Extended {
		if s, ok := x.(*Settings); ok && s.mesh != nil {
			s.mesh.SetFileNamespace(namespace)
		}
	}
}

// addNeeds adds what the settings ask of the server. Described gets what commands need in order to evaluate policies
// as this server does.
func (s *Settings) addNeeds(n *server.Needs) {
	n.Written = append(n.Written,
		config.File{Field: "the JWKS cache", Path: s.caches.keys},
		config.File{Field: "the policy cache", Path: s.caches.policies},
		config.File{Field: "the mesh cache", Path: s.caches.meshObjects},
		config.File{Field: "the cache of global Services", Path: s.caches.globalExports},
		config.File{Field: "the cache of Linkerd's settings", Path: policyserver.InstallationFile(s.caches.policies)})
	maps.Copy(n.Defaults, laterDefaults)
	n.Webhooks = n.Webhooks || s.config.needsWebhooks()
	_, _, err := s.linkerdPolicies()
	n.Unstartable = cmp.Or(n.Unstartable, err)
	if s.config.Linkerd != nil {
		s.addLinkerdNeeds(n)
	}
	if s.policies != nil {
		s.addPolicyNeeds(n)
	}
	if s.mesh != nil {
		s.addMeshNeeds(n)
	}
}

func (s *Settings) addLinkerdNeeds(n *server.Needs) {
	n.Described["linkerd"] = s.config.Linkerd.Config
	n.LinkerdNamespace = s.linkerd.Mesh.ControlNamespace
	if s.linkerd.Listen != "" {
		n.IssuanceAddresses = append(n.IssuanceAddresses,
			server.Address{Key: "linkerd.listen", Value: s.linkerd.Listen})
		n.ServerNames = append(n.ServerNames, s.linkerd.ServerNames...)
		n.Profiles = append(n.Profiles, s.linkerd.Profile)
	}
}

func (s *Settings) addPolicyNeeds(n *server.Needs) {
	p := s.config.Policy
	n.Described["policy"] = map[string]string{"defaultNamespace": p.DefaultNamespace, "rootNamespace": p.RootNamespace}
	n.Read = append(n.Read, p.Read()...)
	if w := p.Webhook; w != nil {
		n.WebhookAddresses = append(n.WebhookAddresses, server.Address{Key: "policy.webhook.listen", Value: w.Listen})
	}
	protect := func(f server.ProtectedFile) { n.Protected = append(n.Protected, f) }
	for _, path := range p.Files { // files and directories
		protect(server.ProtectedFile{What: "policies", Path: path, MaxMode: 0o755, Required: true})
	}
	protect(server.ProtectedFile{What: "cached JWKS", Path: s.caches.keys, MaxMode: 0o600, Own: true})
	protect(server.ProtectedFile{What: "last good policies", Path: s.caches.policies, MaxMode: 0o600, Own: true})
	if p.MeshConfig != "" {
		protect(server.ProtectedFile{What: "mesh config", Path: p.MeshConfig, MaxMode: 0o644, Required: true})
	}
	if p.JWKS.Roots != "" { // not required, because InvalidFiles reads it
		protect(server.ProtectedFile{What: "JWKS server roots", Path: p.JWKS.Roots, MaxMode: 0o644})
	}
}

func (s *Settings) addMeshNeeds(n *server.Needs) {
	m := s.config.Mesh
	n.Described["mesh"] = map[string]any{
		"kuma": m.Kuma, "passthrough": m.Passthrough, "rootNamespace": m.RootNamespace,
		"clusterDomain": m.ClusterDomain, "egressNamespaces": append([]string{}, m.EgressNamespaces...),
		"enforceRegistryOnly": m.EnforcesRegistryOnly(),
	}
	n.Read = append(n.Read, m.Read()...)
	if i := m.Injection; i != nil {
		n.WebhookAddresses = append(n.WebhookAddresses, server.Address{Key: "mesh.injection.listen", Value: i.Listen})
	}
	n.Naming.Clusters = s.mesh.Clusters() // secure naming takes its Services from the registry
	n.Naming.RootNamespace, n.Naming.ClusterDomain = s.mesh.Names()
	n.FleetPeers = append(n.FleetPeers, s.mesh.GlobalNames()...)
}

// linkerdPolicies returns the settings of the group `linkerd`, or nil, and the cluster whose proxies get policies.
func (s *Settings) linkerdPolicies() (mesh *policylinkerd.Settings, proxies clusters.Config, err error) {
	c := s.config
	if len(s.linkerd.Mesh.ProxyEnv) > 0 && (c.Policy == nil || c.Policy.Webhook == nil) {
		return nil, proxies, errors.New("linkerd.proxyEnv needs policy.webhook, whose listener it shares")
	}
	if c.Linkerd == nil || s.policies == nil {
		return nil, proxies, nil
	}
	// Only a server that serves Linkerd proxies needs their cluster.
	if s.linkerd.Listen != "" {
		proxies, err = s.clusters.WithServer("linkerd.cluster", s.linkerd.Cluster)
	}
	return &s.linkerd.Mesh, proxies, err
}

// Check checks that policy.meshConfig, or its last valid copy, can be used.
func (s *Settings) Check(c *config.Check) {
	if p := s.config.Policy; p != nil && p.MeshConfig != "" {
		c.Host("policy.meshConfig", func() error { return s.policies.CheckMeshConfig(s.caches.policies) })
	}
}

// InvalidFiles reads policy.jwks.roots, and returns it if it cannot be used.
func (s *Settings) InvalidFiles() []server.InvalidFile {
	p := s.config.Policy
	if p == nil || p.JWKS.Roots == "" {
		return nil
	}
	_, err := policyserver.ReadJWKSRoots(p.JWKS.Roots)
	return invalidJWKSRoots(err)
}

// invalidJWKSRoots describes the error of policy.jwks.roots, if there is one.
func invalidJWKSRoots(err error) []server.InvalidFile {
	if err == nil {
		return nil
	}
	return []server.InvalidFile{{
		Subject: "policy.jwks.roots", Effect: "verifies no server until it is corrected and this server is restarted",
		Err: err,
	}}
}
