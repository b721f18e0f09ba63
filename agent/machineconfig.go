package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/machine/join"
)

// MachineConfig configures machine mode.
type MachineConfig struct {
	// StateDir is the directory with the machine's enrollment, as written by `chancery join`, and the agent's files.
	// Anyone who can read it can obtain all identities of this machine. Default: /var/lib/chancery-agent.
	StateDir string `json:"stateDir,omitempty"`
	// ContainerSockets lists the API sockets of Docker and Podman, for container selectors
	// (docs/identities/machines.md#docker-and-podman-containers). A path with {uid} is that of each user's rootless
	// engine; root must serve the others. Default: /run/docker.sock, /run/podman/podman.sock, and both under
	// /run/user/{uid}.
	ContainerSockets []string `json:"containerSockets,omitempty"`
	// MeshCluster is the entry of the server's mesh.clusters whose services and pods the machine's proxies call. It is
	// needed only if there are several. Default: the only one, or else none.
	MeshCluster string `json:"meshCluster,omitempty"`
}

// checkMachine rejects the keys that have no meaning in machine mode. It runs before defaults are set.
func checkMachine(c *Config, uses KeyUses) error {
	if c.Machine == nil {
		return nil
	}
	for _, socket := range c.Machine.ContainerSockets {
		if !strings.HasPrefix(socket, "/") {
			return fmt.Errorf("machine.containerSockets: %.80q is not an absolute path", socket)
		}
	}
	const enrollment, registrations = "the enrollment determines it", "registrations determine the identities"
	for _, key := range append([]ModeKey{
		{"node", c.Node != nil, "an agent has one mode"},
		{"identity", c.Identity != "", registrations}, {"allowUIDs", c.AllowUIDs != nil, registrations},
		{"serverRoots", c.ServerRoots != "", enrollment}, {"tokenFile", c.TokenFile != "", enrollment},
		{"trustDomain", c.TrustDomain != "", enrollment}, {"cluster", c.Cluster != "", enrollment},
		{"bundle", c.Bundle != "", enrollment}, {"files", c.Files != nil, "every workload could read them"},
	}, uses.SidecarOnly...) {
		if key.Set {
			return fmt.Errorf("%s cannot be combined with machine, because %s; remove one",
				key.Name, key.WhyNotOnMachine)
		}
	}
	return nil
}

// Join enrolls the machine with a join token, unless it is already enrolled. token is called only if it is needed.
func (s *Settings) Join(ctx context.Context, token func() (string, error), logger *slog.Logger) error {
	if s.Machine == nil {
		return s.configError(errors.New("a join token needs machine mode; add `machine: {}`"))
	}
	m, err := join.Load(s.Machine.StateDir)
	if err == nil {
		logger.Info("already enrolled, so the join token is not used; `chancery join TOKEN --force` enrolls again",
			"machine", m.Name)
	}
	if !errors.Is(err, join.ErrNotEnrolled) {
		return err
	}
	o := join.Options{StateDir: s.Machine.StateDir, Servers: s.Addresses()}
	o.Token, err = token()
	if err != nil {
		return err
	}
	ctx = notice.With(ctx, "", func(text string) { logger.Warn("not enrolled yet", "reason", text) })
	if m, err = join.Join(ctx, o); err != nil {
		return fmt.Errorf("enrolling this machine: %w", err)
	}
	logger.Info("machine enrolled", "machine", m.Name, "spiffe_id", m.ID.String(), "state_dir", o.StateDir)
	return nil
}

// LoadEnrollment reads the machine's enrollment, and completes the settings from it. It needs machine mode.
func (s *Settings) LoadEnrollment() (*join.Machine, error) {
	m, err := join.Load(s.Machine.StateDir)
	if err != nil {
		return nil, err
	}
	if len(s.Addresses()) == 0 {
		s.Servers = m.Servers
	}
	s.enrolled = m
	s.domain = m.Domain
	s.Cluster = m.Cluster
	s.ServerRoots = m.RootsFile()
	s.Bundle = m.BundleFile()
	return m, nil
}
