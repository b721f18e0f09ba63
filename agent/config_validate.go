package agent

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/trust"
)

// checkPresent checks that the keys that the mode requires are set.
func checkPresent(c *Config) error {
	if c.Server != "" && len(c.Servers) > 0 {
		return errors.New("server and servers are both set; list all addresses in servers")
	}
	if n := len(c.Servers); n > maxServers {
		return fmt.Errorf("servers has %d entries; list at most %d, or use one DNS name with many addresses",
			n, maxServers)
	}
	for _, f := range []struct{ name, value, like string }{
		{"server", strings.Join(c.Addresses(), ""), "set it to the server's host:port"},
		{"serverRoots", c.ServerRoots, "set it to the roots.pem that `chancery authority init` wrote"},
		{"tokenFile", c.TokenFile, "set it to the service-account token file"},
		{"identity", c.Identity, "set it to a SPIFFE ID such as spiffe://cluster.local/ns/NS/sa/SA"},
	} {
		// A machine needs none of these keys, because it has its enrollment. A node agent needs all but identity.
		if f.value == "" && c.Machine == nil && (f.name != "identity" || c.Node == nil) {
			return fmt.Errorf("%s is missing; %s", f.name, f.like)
		}
	}
	return nil
}

// checkPaths checks that no two files have the same path, and that no directory's is empty.
func checkPaths(c *Config, uses KeyUses) error {
	cache := cmp.Or(c.Cache, &CacheConfig{})
	written := []config.File{
		{Field: "cache.file", Path: cache.File}, {Field: "cache.keyFile", Path: cache.KeyFile},
		{Field: "socket", Path: c.Socket}, {Field: "consumers", Path: c.Consumers}, {Field: "bundle", Path: c.Bundle},
	}
	suffixes := []string{suffixFederation, suffixJWT, suffixNaming, suffixUpdate}
	for _, suffix := range append(suffixes, uses.BundleSuffixes...) {
		written = append(written, config.File{Field: "bundle with " + suffix, Path: c.Bundle + suffix})
	}
	written = append(written, config.File{Field: "addrFile", Path: c.AddrFile})
	read := []config.File{{Field: "serverRoots", Path: c.ServerRoots}, {Field: "tokenFile", Path: c.TokenFile}}
	for _, in := range uses.Inputs {
		read = append(read, config.File{Field: in.Key, Path: *in.Path})
	}
	if err := config.CheckDistinct(written, read); err != nil {
		return err
	}
	if i := slices.Index(c.Files, ""); i >= 0 {
		return fmt.Errorf("files[%d] is empty; set it to a directory such as /etc/certs", i)
	}
	return nil
}

// checkAddresses validates the addresses of the servers and of the metrics endpoint.
func checkAddresses(c *Config) error {
	if c.Server != "" {
		if err := config.CheckAddress("server", c.Server); err != nil {
			return err
		}
	}
	for i, addr := range c.Servers {
		if err := config.CheckAddress(fmt.Sprintf("servers[%d]", i), addr); err != nil {
			return err
		}
		if slices.Contains(c.Servers[:i], addr) {
			return fmt.Errorf("servers[%d]: %s occurs twice; list each server once", i, addr)
		}
	}
	return config.CheckAddress("metrics", c.Metrics)
}

// parseIdentity returns the SPIFFE ID of an agent in sidecar mode. trustDomain may be empty.
func parseIdentity(identity, trustDomain string) (trust.ID, error) {
	id, err := trust.ParseID(identity)
	if err != nil {
		return id, fmt.Errorf("identity: %w", err)
	}
	if id.Reserved() {
		return id, fmt.Errorf("identity: %s is reserved for Chancery; use an ID such as %s/ns/NS/sa/SA",
			id, id.Domain().URI())
	}
	if trustDomain == "" {
		return id, nil
	}
	domain, err := trust.ParseDomain(trustDomain)
	if err != nil {
		return id, fmt.Errorf("trustDomain: %w", err)
	}
	if domain != id.Domain() {
		return id, fmt.Errorf("trustDomain is %s, but identity %s is in trust domain %s; they must match",
			domain, id, id.Domain())
	}
	return id, nil
}

// parseNaming parses the secure naming rules. The result is by NAMESPACE/NAME.
func parseNaming(rules []NamingConfig) (map[string][]trust.ID, error) {
	naming := map[string][]trust.ID{}
	for i, n := range rules {
		ns, name, ok := strings.Cut(n.Service, "/")
		if !ok || ns == "" || name == "" || strings.Contains(name, "/") {
			return nil, fmt.Errorf("naming[%d].service: %q should be NAMESPACE/NAME", i, n.Service)
		}
		if _, twice := naming[n.Service]; twice {
			return nil, fmt.Errorf("naming[%d].service: %q occurs twice; put all its identities into one list",
				i, n.Service)
		}
		if len(n.Identities) == 0 {
			return nil, fmt.Errorf(
				"naming[%d].identities is empty, which does not mean any identity; list the SPIFFE IDs that may serve "+
					"%s", i, n.Service)
		}
		for j, text := range n.Identities {
			id, err := trust.ParseID(text)
			if err != nil {
				return nil, fmt.Errorf("naming[%d].identities[%d]: %w", i, j, err)
			}
			naming[n.Service] = append(naming[n.Service], id)
		}
	}
	return naming, nil
}
