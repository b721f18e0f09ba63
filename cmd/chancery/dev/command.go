package dev

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
)

// flags are the flags of `chancery dev`.
type flags struct {
	dir, listen, metrics string
	policies             string // file or directory; optional
	ttl                  time.Duration
	verbose              bool
}

// Command returns `chancery dev`.
func Command(extensions []server.Extension) *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use: "dev [flags]", Args: cli.NoArgs,
		Short: "Run a server and an agent in one process, for local development",
		Long: "Runs a server, an agent and a token issuer in one process, with all state in one directory. The agent\n" +
			"serves programs and the proxies of `chancery proxy bootstrap`. It identifies them by Unix user, as\n" +
			"spiffe://cluster.local/ns/dev/sa/USER. For policies, they are the workload dev/USER with the label\n" +
			"app=USER. Do not use it in production: whoever can read the directory can get any identity.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			level := slog.LevelWarn
			if f.verbose {
				level = slog.LevelInfo
			}
			d := &dev{
				extensions: extensions,
				flags:      f, out: cmd.OutOrStdout(), pickListen: !cmd.Flags().Changed("listen"),
				pickMetrics: !cmd.Flags().Changed("metrics"),
				logger:      slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level})),
			}
			return cli.Prefix("dev", process.Ended(cmd.Context(), d.run(cmd.Context())))
		},
	}
	cmd.Flags().StringVar(&f.dir, "dir", defaultDir(), "directory for all state")
	cli.AddDuration(cmd, &f.ttl, "svid-ttl", time.Hour, "SVID lifetime; use 20s or 1m to watch renewals")
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:8443",
		"gRPC address; if the default port is in use, a free one is chosen")
	cmd.Flags().StringVar(&f.metrics, "metrics", "127.0.0.1:9443",
		"address of /metrics; if the default port is in use, a free one is chosen")
	cmd.Flags().StringVar(&f.policies, "policies", "",
		"file or directory with policies, Services and their endpoints, reloaded on change; an object without a "+
			"namespace is in dev (default: manifests in --dir)")
	cmd.Flags().BoolVarP(&f.verbose, "verbose", "v", false, "print the server and agent logs")
	cmd.AddCommand(tokenCommand())
	return cmd
}

// printedTokenTTL outlasts a day's work, because nothing refreshes a printed token.
const printedTokenTTL = 24 * time.Hour

// tokenCommand returns `chancery dev token`.
func tokenCommand() *cobra.Command {
	var dir string
	var audience []string
	cmd := &cobra.Command{
		Use: "token NAMESPACE/ACCOUNT", Short: "Print a service account token for the dev server",
		Long: "Prints a token like that of `kubectl create token`, valid for 24 hours. With it, another\n" +
			"`chancery agent` gets the identity of that service account from `chancery dev`.",
		Example: "  chancery dev token shop/web > web.token",
		Args:    cli.OneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			token, err := tokenFor(dir, args[0], audience)
			if err != nil {
				return fmt.Errorf("dev token: %w", err)
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), token)
			return err
		},
	}
	cmd.Flags().StringVar(&dir, "dir", defaultDir(), "directory of the dev server")
	cmd.Flags().StringSliceVar(&audience, "audience", audiences, "the token's audience; repeatable")
	return cmd
}

func tokenFor(dir, name string, audience []string) (string, error) {
	ns, account, _ := strings.Cut(name, "/")
	if len(validation.IsDNS1123Label(ns)) > 0 || len(validation.IsDNS1123Subdomain(account)) > 0 {
		return "", fmt.Errorf("%.80q is not a service account; expected NAMESPACE/ACCOUNT, such as shop/web", name)
	}
	if len(audience) == 0 {
		return "", errors.New("--audience must not be empty")
	}
	t, err := readTokens(filepath.Join(dir, keyName))
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%s has no token key; start `chancery dev` first, and use the same --dir", dir)
	} else if err != nil {
		return "", err
	}
	return t.sign(ns, account, audience, printedTokenTTL)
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
