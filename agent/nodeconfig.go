package agent

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"unicode/utf8"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine/join"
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

// CacheConfig configures the encrypted SVID cache.
type CacheConfig struct {
	// File holds the encrypted SVIDs, keys, roots and CRLs. Default: the bundle file's name with .cache appended, or
	// agent.cache in machine.stateDir.
	File string `json:"file,omitempty"`
	// KeyFile holds the cache's key and is created if it is missing. Keep it on a tmpfs, so that a copy of the disk
	// reveals no private key. Default: /run/chancery-agent/cache.key, or cache.key in machine.stateDir, beside the
	// machine's own key.
	KeyFile string `json:"keyFile,omitempty"`
}

// setStateDefaults fills in the names of the agent's own files. It returns the paths in node, machine and cache, for
// the caller to make absolute. The first default for a field wins, so each mode's defaults precede the general ones.
func (s *Settings) setStateDefaults() (paths []*string) {
	if s.Node != nil || s.Machine != nil { // these modes always have a cache
		s.Cache = cmp.Or(s.Cache, &CacheConfig{})
	}
	stem := s.Socket // a file's default name is this plus an extension
	if n := s.Node; n != nil {
		config.SetDefault(&n.StateDir, "/var/lib/chancery-agent")
		stem = filepath.Join(n.StateDir, "agent")
		paths = append(paths, &n.StateDir)
		if n.CaptureInstaller != "" {
			paths = append(paths, &n.CaptureInstaller)
		}
	}
	if m := s.Machine; m != nil {
		config.SetDefault(&m.StateDir, join.DefaultStateDir)
		stem = filepath.Join(m.StateDir, "agent")
		config.SetDefault(&s.Cache.File, stem+".cache")
		config.SetDefault(&s.Cache.KeyFile, filepath.Join(m.StateDir, "cache.key"))
		paths = append(paths, &m.StateDir)
	}

	config.SetDefault(&s.Consumers, stem+".consumers")
	config.SetDefault(&s.Bundle, stem+".bundle") // LoadEnrollment replaces it in machine mode
	if s.Cache != nil {
		config.SetDefault(&s.Cache.File, s.Bundle+".cache")
		config.SetDefault(&s.Cache.KeyFile, "/run/chancery-agent/cache.key")
		paths = append(paths, &s.Cache.File, &s.Cache.KeyFile)
	}
	return paths
}

// parseNode validates node mode. No private file may be in the socket's directory, because pods mount that.
func (s *Settings) parseNode() (err error) {
	if s.Node == nil {
		return nil
	}
	for _, f := range []struct {
		name string
		set  bool
	}{
		{"identity", s.Identity != ""}, {"allowUIDs", s.AllowUIDs != nil}, {"labels", s.Labels != nil},
		{"labelsFile", s.LabelsFile != ""}, {"gateway", s.Gateway != nil},
	} {
		if f.set {
			return fmt.Errorf("%s cannot be combined with node, where each pod determines its own; remove one", f.name)
		}
	}
	if s.TrustDomain == "" {
		return errors.New("trustDomain is missing; node mode needs the server's, such as cluster.local")
	}
	s.domain, err = trust.ParseDomain(s.TrustDomain)
	if err != nil {
		return fmt.Errorf("trustDomain: %w", err)
	}
	if r := s.Node.CgroupRoot; r != "" && (r[0] != '/' || len(r) > 4096 || !utf8.ValidString(r)) {
		return fmt.Errorf("node.cgroupRoot: %.80q is not an absolute cgroup path", r)
	}
	s.podUID = NewAttestor(s.Node.CgroupRoot).PodUID
	shared := filepath.Dir(s.Socket)
	private := []string{s.Node.StateDir, s.Consumers, s.Bundle, s.Cache.File, s.Cache.KeyFile, s.TokenFile}
	if s.Node.CaptureInstaller != "" {
		private = append(private, s.Node.CaptureInstaller)
	}
	for _, path := range append(private, s.Files...) {
		if rel, err := filepath.Rel(shared, path); err == nil && filepath.IsLocal(rel) {
			return fmt.Errorf("%s is in the socket's directory %s, which pods mount; give the socket its own", path,
				shared)
		}
	}
	return nil
}
