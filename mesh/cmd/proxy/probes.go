package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"

	"github.com/chancery-project/chancery/mesh/inject/probe"
)

// listenForProbes opens the port at which the kubelet's probes arrive, and returns the function that serves them.
func listenForProbes(podIP string, logger *slog.Logger) (serve func(context.Context) error, _ error) {
	pod, err := netip.ParseAddr(podIP)
	if err != nil {
		return nil, fmt.Errorf("$%s: %.60q is not an IP address", probe.AddressEnv, podIP)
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
