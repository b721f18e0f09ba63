package dev

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/process"
)

// flags are the flags of `chancery dev`.
type flags struct {
	dir, listen, metrics string
	policies             string // file or directory; optional
	ttl                  time.Duration
	verbose              bool
}

// Command returns `chancery dev`.
func Command() *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a server and an agent in one process, for local development", Args: cli.NoArgs,
		Long: "Runs a server, an agent and a token issuer in one process, with all state in one directory. Callers " +
			"on the\n" +
			"agent's socket are identified by Unix user, as spiffe://cluster.local/ns/dev/sa/USER. Do not use it " +
			"in\n" +
			"production: the token issuer signs any token that this process requests.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			level := slog.LevelWarn
			if f.verbose {
				level = slog.LevelInfo
			}
			d := &dev{
				flags: f, out: cmd.OutOrStdout(), pickListen: !cmd.Flags().Changed("listen"),
				pickMetrics: !cmd.Flags().Changed("metrics"),
				logger:      slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level})),
			}
			if err := process.Ended(cmd.Context(), d.run(cmd.Context())); err != nil {
				return fmt.Errorf("dev: %w", err)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&f.dir, "dir", defaultDir(), "directory for all state")
	cli.AddDuration(cmd, &f.ttl, "svid-ttl", time.Hour, "SVID lifetime; use 20s or 1m to watch renewals")
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:8443",
		"gRPC address; if the default port is in use, a free one is chosen")
	cmd.Flags().StringVar(&f.metrics, "metrics", "127.0.0.1:9443",
		"address of /metrics; if the default port is in use, a free one is chosen")
	cmd.Flags().StringVar(&f.policies, "policies", "",
		"file or directory of Istio policies, reloaded on change; a user's processes are the workload "+
			"dev/USER with the label app=USER")
	cmd.Flags().BoolVarP(&f.verbose, "verbose", "v", false, "print the server and agent logs")
	return cmd
}

// defaultDir returns the default of --dir.
func defaultDir() string {
	if state := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(state) {
		return filepath.Join(state, "chancery-dev")
	}
	if home, err := os.UserHomeDir(); err == nil {
		return filepath.Join(home, ".local", "state", "chancery-dev")
	}
	return filepath.Join(os.TempDir(), fmt.Sprintf("chancery-dev-%d", os.Getuid()))
}

// DefaultSocket is where the agent of a `chancery dev` without --dir serves.
func DefaultSocket() string { return filepath.Join(defaultDir(), socketName) }

// DefaultAdmin is the admin socket of the server of a `chancery dev` without --dir.
func DefaultAdmin() string { return filepath.Join(defaultDir(), "admin.sock") }
