package meshserver

import (
	"os"

	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/linkerd"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/server"
)

// Extension adds the mesh to a server.
type Extension struct{}

// NewConfig returns an empty *Config.
func (Extension) NewConfig() server.ExtensionConfig { return new(Config) }

// Config has the mesh's keys of a server's config. The comments on its fields, and on those of its groups, are a source
// of docs/reference/config.md.
type Config struct {
	// Policy enables policy distribution to agents (docs/traffic/policy.md). Set at least one of `files` and
	// `clusters`. An object in several sources is taken from the first: clusters by name, then files. Write access to a
	// source gives control of authorization. The last valid objects are kept in policy-objects.json in `state.dir`.
	Policy *policyserver.Config `json:"policy,omitempty"`
	// Mesh enables the service registry, from which proxies are configured
	// (docs/traffic/proxy.md#how-the-proxy-finds-services).
	Mesh *control.Config `json:"mesh,omitempty"`
	// Linkerd sets the names and defaults of Linkerd's policies, and serves Linkerd proxies
	// (docs/move-in/linkerd.md).
	Linkerd *linkerd.Config `json:"linkerd,omitempty"`
}

// Paths returns the fields that name files.
func (c *Config) Paths() (paths []*string) {
	if c.Policy != nil {
		paths = c.Policy.Paths()
	}
	if c.Mesh != nil {
		paths = append(paths, c.Mesh.Paths()...)
	}
	return paths
}

// Parse validates the keys.
func (c *Config) Parse(env server.ParseEnv, needs *server.Needs) (_ server.ExtensionSettings, err error) {
	s := &Settings{config: c, clusters: env.Clusters, caches: cachesIn(env.StateDir)}
	s.linkerd, err = linkerd.Parse(c.Linkerd, env.Profile, env.ClusterConfigs)
	if err != nil {
		return nil, err
	}
	if c.Mesh != nil {
		s.mesh, err = control.Parse(c.Mesh, env.Clusters)
		if err != nil {
			return nil, err
		}
		if err := s.mesh.ParseGlobal(env.NameAtParent, env.ClusterConfigs); err != nil {
			return nil, err
		}
	}
	s.policies, err = policyserver.Parse(c.Policy, env.Clusters)
	if err != nil {
		return nil, err
	}
	s.addNeeds(needs)
	return s, nil
}

// needsWebhooks reports whether anything would fail if the API server rejected the servers' chain. The chart sets the
// variable if the policy webhook only warns about volumes.
func (c *Config) needsWebhooks() bool {
	injects := c.Mesh != nil && c.Mesh.Injection != nil
	validates := c.Policy != nil && c.Policy.Webhook != nil && os.Getenv("CHANCERY_WEBHOOK_ONLY_WARNS") == ""
	return injects || validates
}

// laterDefaults has the defaults of the security settings that decoding leaves empty, by the end of their paths.
var laterDefaults = map[string]string{
	"mesh.passthrough": "true", "kuma.mode": "off", "egressNamespaces": "an empty list",
	"pathNormalization": "that of meshConfig, or BASE,", "minProtocolVersion": "that of meshConfig, or TLSV1_2,",
	"linkerd.defaultPolicy": "all-unauthenticated",
}
