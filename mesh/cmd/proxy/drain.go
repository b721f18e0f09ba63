package proxy

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/barrier"
	"github.com/chancery-project/chancery/mesh/inject/drain"
)

// hookTimeout is short, because the kubelet cannot delete a pod while its postStart hook runs.
const hookTimeout = 30 * time.Second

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

func drainCommand() *cobra.Command {
	var start, wait bool
	var logs cli.LogFlags
	s := newSidecar()
	cmd := &cobra.Command{
		Use: "drain", Short: "Keep a pod's proxy running until its data is delivered", Args: cli.NoArgs,
		Long: "Keep a pod's proxy running until its data is delivered. This runs beside a waypoint's Envoy.\n" +
			"It waits for SIGTERM, and exits once the peers have received all that the application sent.",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			s.Logger, err = logs.Logger(cmd.ErrOrStderr())
			switch {
			case err != nil:
				return err
			case wait:
				return awaitBarrier(cmd.Context(), s.Dir)
			case start && barrier.Closed(s.Dir): // Envoy serves nothing yet
				return nil
			case start:
				return s.Start(cmd.Context())
			}
			if err := s.Reset(); err != nil {
				return err
			}
			return s.drain(cmd.Context(), context.WithoutCancel(cmd.Context()))
		},
	}
	cmd.Flags().BoolVar(&start, "start", false, "only start to drain inbound HTTP connections, as a preStop hook")
	cmd.Flags().BoolVar(&wait, "wait", false, "only wait until the pod's containers may start, as a postStart hook")
	cmd.Flags().StringVar(&s.Dir, "dir", "/etc/chancery-proxy", "the directory that is shared with the proxy")
	cmd.Flags().String("bootstrap", "", "has no effect")
	logs.Add(cmd)
	return cmd
}

// awaitBarrier is the postStart hook. It waits until the barrier opens, which holds the pod's own containers back until the
// proxy is ready. That spares the kubelet a failed attempt to start them, which it would repeat only after about 12
// seconds. awaitBarrier succeeds after hookTimeout too, because a failed hook would restart the proxy with a growing
// backoff.
func awaitBarrier(ctx context.Context, dir string) error {
	if err := barrier.CloseAbandoned(dir); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	barrier.Await(ctx, dir)
	return nil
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
