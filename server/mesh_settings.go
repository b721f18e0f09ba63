package server

import (
	"errors"
	"os"

	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/mesh/control"
	meshlinkerd "github.com/chancery-project/chancery/mesh/linkerd"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// meshSettings are the parsed groups `policy`, `linkerd` and `mesh`.
type meshSettings struct {
	policies *policyserver.Settings // nil if not configured
	linkerd  meshlinkerd.Settings
	mesh     *control.Settings // nil if not configured
}

// MeshSettings returns the settings of the mesh, or nil if it is not configured.
func (s *Settings) MeshSettings() *control.Settings { return s.mesh }

// parseFeeds parses the mesh's groups, and `naming`, which takes its Services from the mesh's registry.
func (s *Settings) parseFeeds() (err error) {
	s.linkerd, err = meshlinkerd.Parse(s.Linkerd, s.profile, s.Clusters)
	if err != nil {
		return err
	}
	s.naming, err = namingserver.Parse(s.Naming, s.domain, s.Clusters)
	if err != nil {
		return err
	}
	s.mesh, err = control.Parse(s.Mesh, s.clusters)
	if err != nil {
		return err
	}
	if err := s.mesh.ParseGlobal(s.nameAtParent(), s.Clusters); err != nil {
		return err
	}
	root, clusterDomain := s.mesh.Names()
	s.naming = namingserver.WithRegistry(s.naming, s.mesh.Clusters(), s.domain, root, clusterDomain)
	s.policies, err = policyserver.Parse(s.Policy, s.clusters)
	return err
}

// nameAtParent returns this CA's name in its fleet, or "" unless it follows a parent.
func (s *Settings) nameAtParent() string {
	if p := s.Parent; p != nil && p.Chancery != nil && p.Chancery.BundleKey != "" {
		return p.Chancery.Cluster
	}
	return ""
}

// linkerdPolicies returns the settings of the group `linkerd`, or nil, and the cluster whose proxies get policies.
func (s *Settings) linkerdPolicies() (mesh *linkerd.Settings, proxies clusters.Config, err error) {
	if len(s.linkerd.Mesh.ProxyEnv) > 0 && (s.Policy == nil || s.Policy.Webhook == nil) {
		return nil, proxies, errors.New("linkerd.proxyEnv needs policy.webhook, whose listener it shares")
	}
	if s.Linkerd == nil || s.policies == nil {
		return nil, proxies, nil
	}
	// Only a server that serves Linkerd proxies needs their cluster.
	if s.linkerd.Listen != "" {
		proxies, err = s.clusters.WithServer("linkerd.cluster", s.linkerd.Cluster)
	}
	return &s.linkerd.Mesh, proxies, err
}

// PolicyObjects is the file with the last valid version of each policy.
func (s *Settings) PolicyObjects() string { return s.stateStore.Beside("policy-objects.json") }

// meshObjects is the file with the last valid version of each rule and permission of the mesh.
func (s *Settings) meshObjects() string { return s.stateStore.Beside("mesh-objects.json") }

// PolicyKeys is the JWKS cache file.
func (s *Settings) PolicyKeys() string { return s.stateStore.Beside("policy-keys.json") }

// globalExports is the file with each cluster's last known endpoints of global Services.
func (s *Settings) globalExports() string { return s.stateStore.Beside("mesh-global.json") }

// meshCaches lists the files that the mesh writes.
func (s *Settings) meshCaches() []config.File {
	return []config.File{
		{Field: "the JWKS cache", Path: s.PolicyKeys()}, {Field: "the policy cache", Path: s.PolicyObjects()},
		{Field: "the mesh cache", Path: s.meshObjects()}, {Field: "the cache of global Services", Path: s.globalExports()},
		{Field: "the cache of Linkerd's settings", Path: policyserver.InstallationFile(s.PolicyObjects())},
	}
}

// checkJWKSRoots returns why the file policy.jwks.roots cannot be used, or nil.
func (s *Settings) checkJWKSRoots() (err error) {
	if p := s.Policy; p != nil && p.JWKS.Roots != "" {
		_, err = policyserver.ReadJWKSRoots(p.JWKS.Roots)
	}
	return err
}

// webhookAddresses calls add with the key and the address of each configured admission webhook.
func (s *Settings) webhookAddresses(add func(key, address string)) {
	if s.Policy != nil && s.Policy.Webhook != nil {
		add("policy.webhook.listen", s.Policy.Webhook.Listen)
	}
	if s.Mesh != nil && s.Mesh.Injection != nil {
		add("mesh.injection.listen", s.Mesh.Injection.Listen)
	}
}

// needsWebhooks reports whether anything would fail if the API server rejected the servers' chain. The chart sets the
// variable if the policy webhook only warns about volumes.
func (s *Settings) needsWebhooks() bool {
	injects := s.Mesh != nil && s.Mesh.Injection != nil
	validates := s.Policy != nil && s.Policy.Webhook != nil && os.Getenv("CHANCERY_WEBHOOK_ONLY_WARNS") == ""
	return injects || validates
}

// describeMesh returns the settings that commands need in order to evaluate policies as this server does.
func (s *Settings) describeMesh() map[string]any {
	settings := map[string]any{}
	if p := s.Policy; p != nil {
		settings["policy"] = map[string]string{"defaultNamespace": p.DefaultNamespace, "rootNamespace": p.RootNamespace}
	}
	if s.Linkerd != nil {
		settings["linkerd"] = s.Linkerd.Config
	}
	if s.Mesh != nil {
		settings["mesh"] = map[string]any{
			"kuma": s.Mesh.Kuma, "passthrough": s.Mesh.Passthrough, "rootNamespace": s.Mesh.RootNamespace,
			"clusterDomain": s.Mesh.ClusterDomain, "egressNamespaces": append([]string{}, s.Mesh.EgressNamespaces...),
			"enforceRegistryOnly": s.Mesh.EnforcesRegistryOnly(),
		}
	}
	return settings
}
