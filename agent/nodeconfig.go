package agent

import (
	"errors"
	"fmt"
	"path/filepath"
	"unicode/utf8"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// NodeConfig configures node mode.
type NodeConfig struct {
	// StateDir is the directory for the agent's files, and the default location of consumers and bundle. It must
	// outlive the agent's pod and be outside the socket's directory, which workloads mount. Default:
	// /var/lib/chancery-agent.
	StateDir string `json:"stateDir,omitempty"`
	// CgroupRoot is the cgroup that contains kubepods. Set it if the kubelet sets cgroupRoot. Default: /, /kubelet,
	// /kubelet.slice, or the one above the agent's own pod if the agent can see it.
	CgroupRoot string `json:"cgroupRoot,omitempty"`
	// CaptureInstaller is the socket of `chancery csi --capture-socket`. With it, injected pods can request their
	// capture rules on capture.sock, beside the agent's socket. It must be outside that directory.
	CaptureInstaller string `json:"captureInstaller,omitempty"`
}

// parseNode validates node mode, and returns the trust domain.
func parseNode(c *Config, uses KeyUses) (domain trust.Domain, err error) {
	own := []ModeKey{{Name: "identity", Set: c.Identity != ""}, {Name: "allowUIDs", Set: c.AllowUIDs != nil}}
	for _, key := range append(own, uses.SidecarOnly...) {
		if key.Set {
			return domain, fmt.Errorf("%s cannot be combined with node, where each pod determines its own; remove one",
				key.Name)
		}
	}
	if c.TrustDomain == "" {
		return domain, errors.New("trustDomain is missing; node mode needs the server's, such as cluster.local")
	}
	domain, err = trust.ParseDomain(c.TrustDomain)
	if err != nil {
		return domain, fmt.Errorf("trustDomain: %w", err)
	}
	if r := c.Node.CgroupRoot; r != "" && (r[0] != '/' || len(r) > 4096 || !utf8.ValidString(r)) {
		return domain, fmt.Errorf("node.cgroupRoot: %.80q is not an absolute cgroup path", r)
	}
	return domain, checkPrivate(c, uses)
}

// checkPrivate checks that no private file is in the socket's directory, because pods mount that.
func checkPrivate(c *Config, uses KeyUses) error {
	shared := filepath.Dir(c.Socket)
	private := []string{c.Node.StateDir, c.Consumers, c.Bundle, c.Cache.File, c.Cache.KeyFile, c.TokenFile}
	for _, path := range uses.Private {
		if *path != "" {
			private = append(private, *path)
		}
	}
	for _, path := range append(private, c.Files...) {
		if rel, err := filepath.Rel(shared, path); err == nil && filepath.IsLocal(rel) {
			return fmt.Errorf("%s is in the socket's directory %s, which pods mount; give the socket its own", path,
				shared)
		}
	}
	return nil
}

// stateDirs returns the directories whose creation prepares a node agent's state: the extensions' subdirectories, or
// else the state directory itself.
func stateDirs(c *NodeConfig, uses KeyUses) []string {
	if len(uses.NodeDirs) == 0 {
		return []string{c.StateDir + "/"}
	}
	return collect.Map(uses.NodeDirs, func(name string) string { return filepath.Join(c.StateDir, name) })
}
