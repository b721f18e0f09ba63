package proxy

import (
	"context"
	"net/http"
	"net/netip"
	"os"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/mesh/capture"
	"github.com/chancery-project/chancery/internal/mesh/inject/drain"
)

func drainCommand(defaultSocket string) *cobra.Command {
	var start bool
	var certificates keepers
	var logs cli.LogFlags
	p := drain.Proxy{
		Admin: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), capture.AdminPort),
		Net:   os.DirFS("/proc/net"), Client: &http.Client{Transport: new(http.Transport)},
	}
	cmd := &cobra.Command{
		Use: "drain", Short: "Keep an injected pod's proxy running until its data is delivered", Args: cli.NoArgs,
		Long: "Keep an injected pod's proxy running until its data is delivered. This runs in an injected sidecar.\n" +
			"It waits for SIGTERM, and exits once the peers have received all that the application sent.\n" +
			"At a gateway, it also does the work of `proxy certificates`.",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			p.Logger, err = logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if start {
				return p.Start(cmd.Context())
			}
			if err := p.Reset(); err != nil {
				return err
			}
			// Envoy has another user, and the volume is private.
			go certificates.run(context.WithoutCancel(cmd.Context()), 0o644, p.Logger)
			p.Follow(cmd.Context())
			return p.Finish(context.WithoutCancel(cmd.Context()))
		},
	}
	cmd.Flags().BoolVar(&start, "start", false, "only start to drain inbound HTTP connections, as a preStop hook")
	cmd.Flags().StringVar(&p.Dir, "dir", "/etc/chancery-proxy", "the directory that is shared with the proxy")
	certificates.addFlags(cmd.Flags(), defaultSocket)
	logs.Add(cmd)
	return cmd
}
