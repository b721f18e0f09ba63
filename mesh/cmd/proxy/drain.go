package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

var readyURL = fmt.Sprintf("http://127.0.0.1:%d/healthz/ready", capture.ReadyPort)

// sidecar is what runs beside a pod's Envoy.
type sidecar struct {
	drain.Proxy
	certificates certificateCheck
}

func newSidecar() *sidecar {
	return &sidecar{Proxy: drain.Proxy{
		Admin: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), capture.AdminPort),
		Net:   os.DirFS("/proc/net"), Client: &http.Client{Transport: new(http.Transport)},
	}}
}

func drainCommand(defaultSocket string) *cobra.Command {
	var start, ready, wait bool
	var logs cli.LogFlags
	s := newSidecar()
	cmd := &cobra.Command{
		Use: "drain", Short: "Keep a pod's proxy running until its data is delivered", Args: cli.NoArgs,
		Long: "Keep a pod's proxy running until its data is delivered. This runs beside the Envoy of an injected pod\n" +
			"or a waypoint. It waits for SIGTERM, and exits once the peers have received all that the application sent.\n" +
			"Meanwhile it runs the pod's probes, and at a gateway it does the work of `proxy certificates`.",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			s.Logger, err = logs.Logger(cmd.ErrOrStderr())
			switch {
			case err != nil:
				return err
			case ready:
				return s.probeStartup(cmd.Context())
			case wait:
				return awaitBarrier(cmd.Context(), s.Dir)
			case start:
				return s.Start(cmd.Context())
			}
			return s.serve(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.BoolVar(&start, "start", false, "only start to drain inbound HTTP connections, as a preStop hook")
	f.BoolVar(&ready, "ready", false, "only wait until the proxy is ready, as a startup probe")
	f.BoolVar(&wait, "wait", false, "only wait for the barrier of a pod that release 0.9.0 injected, as a postStart hook")
	f.StringVar(&s.Dir, "dir", "/etc/chancery-proxy", "the directory that is shared with the proxy")
	s.certificates.addFlags(f, defaultSocket)
	logs.Add(cmd)
	return cmd
}

// probeStartup is the startup probe, which holds the pod's own containers back. The kubelet shows its error in an Event.
func (s *sidecar) probeStartup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, drain.ReadyTimeout)
	defer cancel()
	if s.AwaitReady(ctx, readyURL) != nil {
		return errors.New("the proxy is not ready yet; run `chancery why NAMESPACE/POD`")
	}
	return nil
}

// serve is the life of the container chancery-drain.
func (s *sidecar) serve(ctx context.Context) error {
	running, fail := context.WithCancelCause(context.WithoutCancel(ctx))
	defer fail(nil)
	if err := cmp.Or(s.Reset(), s.startHelpers(running, fail)); err != nil {
		return err
	}
	serving, terminate := context.WithCancel(running)
	defer terminate()
	defer context.AfterFunc(ctx, terminate)()
	s.Revive(serving)
	return s.drain(serving, running)
}

// startHelpers runs the pod's probes and checks its certificates until ctx ends.
func (s *sidecar) startHelpers(ctx context.Context, fail func(error)) error {
	go s.certificates.run(ctx, 0o644, s.Logger) // the volume is private
	podIP := os.Getenv(probe.AddressEnv)
	if podIP == "" {
		return nil
	}
	serve, err := listenForProbes(podIP, s.Logger)
	if err == nil {
		go func() { fail(serve(ctx)) }()
	}
	return err
}

// drain watches the pod until serving is canceled, as by SIGTERM, and then waits until the proxy has delivered its
// data. running outlasts serving, and is canceled only by a failure, which ends that wait and is returned.
func (s *sidecar) drain(serving, running context.Context) error {
	s.Watch(serving)
	var err error
	if running.Err() == nil {
		err = s.Finish(running)
	}
	return cmp.Or(context.Cause(running), err)
}
