package siblings

import (
	"fmt"
	"net"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Config is another CA under the same roots. Exactly one of Server, Files and NoCRL is set.
type Config struct {
	// Name identifies the CA in messages. Required. For a downstream server it is the SPIFFE ID listed in issuers.
	Name string `json:"name"`
	// Server is the address of its Chancery server, from which its CRLs and its evidence for rotations are fetched.
	Server string `json:"server,omitempty"`
	// Files hold its CRLs and the certificates from their issuers up to the root. Reloaded on change.
	Files []string `json:"files,omitempty"`
	// NoCRL declares a CA without CRLs, such as istiod. Proxies then get no CRLs, so their handshakes admit revoked
	// certificates.
	NoCRL bool `json:"noCRL,omitempty"`
}

// Paths returns the fields that name files.
func (c *Config) Paths() (paths []*string) {
	for i := range c.Files {
		paths = append(paths, &c.Files[i])
	}
	return paths
}

// CheckFiles returns why a server could not use a sibling's files, as far as that does not depend on the CA's roots.
func (c *Config) CheckFiles() error {
	if len(c.Files) == 0 {
		return nil
	}
	lists, err := readFiles(c.Files...)
	if err != nil {
		return err
	}
	for i, der := range lists.CRLs {
		if err := trust.CheckCRLForm(der); err != nil {
			return fmt.Errorf("CRL %d in %q: %w", i+1, c.Files, err)
		}
	}
	return nil
}

// Check validates the siblings of a server's config.
func Check(configs []Config) error {
	seen := map[string]bool{}
	for i, c := range configs {
		sources := collect.Count([]bool{c.Server != "", len(c.Files) > 0, c.NoCRL}, func(set bool) bool { return set })
		host, port, err := net.SplitHostPort(c.Server)
		isAddress := err == nil && host != "" && port != ""
		switch {
		case c.Name == "":
			return fmt.Errorf("siblings[%d].name is missing", i)
		case seen[c.Name]:
			return fmt.Errorf("siblings[%d].name: %.80q is listed twice", i, c.Name)
		case sources != 1:
			return fmt.Errorf("siblings[%d]: set exactly one of server, files and noCRL", i)
		case c.Server != "" && !isAddress:
			return fmt.Errorf("siblings[%d].server is %.80q; it should be host:port", i, c.Server)
		}
		seen[c.Name] = true
	}
	return nil
}
