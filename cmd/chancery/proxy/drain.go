package proxy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

func drainCommand(defaultSocket string) *cobra.Command {
	var start, wait bool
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
			"At a gateway, it also does the work of `proxy certificates`. With $" + probe.AddressEnv + ", it also does\n" +
			"that of `proxy probes`.",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			p.Logger, err = logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if start {
				return p.Start(cmd.Context())
			}
			podIP := os.Getenv(probe.AddressEnv)
			if wait {
				urls := []string{fmt.Sprintf("http://127.0.0.1:%d/healthz/ready", capture.ReadyPort)}
				if podIP != "" {
					urls = append(urls, "http://"+net.JoinHostPort(podIP, strconv.Itoa(probe.Port)))
				}
				return p.Wait(cmd.Context(), urls...)
			}
			if err := p.Reset(); err != nil {
				return err
			}
			running := context.WithoutCancel(cmd.Context())
			go certificates.run(running, 0o644, p.Logger) // Envoy has another user, and the volume is private
			ended := make(chan error, 2)
			if podIP != "" {
				go func() { ended <- serveProbes(running, podIP, p.Logger) }()
			}
			go func() {
				p.Watch(cmd.Context())
				ended <- p.Finish(running)
			}()
			return <-ended
		},
	}
	cmd.Flags().BoolVar(&start, "start", false, "only start to drain inbound HTTP connections, as a preStop hook")
	cmd.Flags().BoolVar(&wait, "wait", false, "only wait for Envoy and the probes' port, as a postStart hook")
	cmd.Flags().StringVar(&p.Dir, "dir", "/etc/chancery-proxy", "the directory that is shared with the proxy")
	certificates.addFlags(cmd.Flags(), defaultSocket)
	logs.Add(cmd)
	return cmd
}
