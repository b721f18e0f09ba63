package agent

import (
	"cmp"
	"path/filepath"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine/join"
)

// setDefaults fills in the keys that are not set. It returns the config's paths, for the caller to make absolute.
func setDefaults(c *Config) []*string {
	config.SetDefault(&c.Socket, DefaultSocket)
	config.SetDefault(&c.Metrics, "127.0.0.1:9444")
	paths := []*string{&c.ServerRoots, &c.TokenFile, &c.Socket, &c.Consumers, &c.Bundle, &c.AddrFile}
	paths = append(paths, setStateDefaults(c)...)
	if c.Broker != nil {
		config.SetDefault(&c.Broker.Socket, defaultBrokerSocket)
		paths = append(paths, &c.Broker.Socket)
	}
	for i := range c.Files {
		paths = append(paths, &c.Files[i])
	}
	return paths
}

// setStateDefaults fills in the names of the agent's own files. It returns the paths in node, machine and cache, for
// the caller to make absolute. The first default for a field wins, so each mode's defaults precede the general ones.
func setStateDefaults(c *Config) (paths []*string) {
	if c.Node != nil || c.Machine != nil { // these modes always have a cache
		c.Cache = cmp.Or(c.Cache, &CacheConfig{})
	}
	stem := c.Socket // a file's default name is this plus an extension
	if n := c.Node; n != nil {
		config.SetDefault(&n.StateDir, "/var/lib/chancery-agent")
		stem = filepath.Join(n.StateDir, "agent")
		paths = append(paths, &n.StateDir)
	}
	if m := c.Machine; m != nil {
		config.SetDefault(&m.StateDir, join.DefaultStateDir)
		stem = filepath.Join(m.StateDir, "agent")
		config.SetDefault(&c.Cache.File, stem+".cache")
		config.SetDefault(&c.Cache.KeyFile, filepath.Join(m.StateDir, "cache.key"))
		paths = append(paths, &m.StateDir)
	}

	config.SetDefault(&c.Consumers, stem+".consumers")
	config.SetDefault(&c.Bundle, stem+".bundle") // LoadEnrollment replaces it in machine mode
	if c.Cache != nil {
		config.SetDefault(&c.Cache.File, c.Bundle+".cache")
		config.SetDefault(&c.Cache.KeyFile, "/run/chancery-agent/cache.key")
		paths = append(paths, &c.Cache.File, &c.Cache.KeyFile)
	}
	return paths
}
