package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

func probesCommand() *cobra.Command {
	var podIP string
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "probes", Short: "Run the kubelet's probes inside an injected pod", Args: cli.NoArgs,
		Long: "Run the kubelet's probes inside an injected pod. The webhook defines them in " + probe.Env + ".",
		RunE: func(cmd *cobra.Command, _ []string) error {
			logger, err := logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			serve, err := listenForProbes(podIP, logger)
			if err != nil {
				return err
			}
			return serve(cmd.Context())
		},
	}
	cmd.Flags().StringVar(&podIP, "pod-ip", "", "the pod's primary IP address")
	logs.Add(cmd)
	return cmd
}

func listenForProbes(podIP string, logger *slog.Logger) (serve func(context.Context) error, _ error) {
	pod, err := netip.ParseAddr(podIP)
	if err != nil {
		return nil, fmt.Errorf("--pod-ip: %.60q is not an IP address", podIP)
	}
	targets, err := probe.Parse(os.Getenv(probe.Env))
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", netip.AddrPortFrom(pod, probe.Port).String())
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return probe.Serve(ctx, l, pod, targets, logger) }, nil
}
