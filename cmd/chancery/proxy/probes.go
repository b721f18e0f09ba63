package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"

	"github.com/chancery-project/chancery/internal/mesh/inject/probe"
)

// serveProbes runs the kubelet's probes inside an injected pod. The webhook defines them in probe.Env.
func serveProbes(ctx context.Context, podIP string, logger *slog.Logger) error {
	pod, err := netip.ParseAddr(podIP)
	if err != nil {
		return fmt.Errorf("$%s: %.60q is not an IP address", probe.AddressEnv, podIP)
	}
	targets, err := probe.Parse(os.Getenv(probe.Env))
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", netip.AddrPortFrom(pod, probe.Port).String())
	if err != nil {
		return err
	}
	return probe.Serve(ctx, l, pod, targets, logger)
}
