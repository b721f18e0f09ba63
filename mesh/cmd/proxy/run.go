package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/barrier"
)

// This file serves the pods that release 0.9.0 injected, whose one container runs the program of the node's CSI driver.
// They get this release's program if they start on an upgraded node, as after a reboot.

// hookTimeout is short, because the kubelet cannot delete a pod while its postStart hook runs.
const hookTimeout = 30 * time.Second

func runCommand(defaultSocket string) *cobra.Command {
	f := newCaptureFlags(defaultSocket)
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "run -- ENVOY [ARG...]", Short: "Run the proxy of a pod that release 0.9.0 injected",
		Args: cobra.ArbitraryArgs,
		Long: "Run the proxy of a pod that release 0.9.0 injected. This does the work of `proxy capture`, starts Envoy,\n" +
			"and lets the pod's own containers start once Envoy is ready. It then does the work of `proxy drain`.",
		RunE: func(cmd *cobra.Command, envoy []string) error {
			logger, err := logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			b := &f.bootstrap
			if b.out == "" || len(envoy) == 0 {
				return errors.New("give --bootstrap, the file that Envoy reads, and then Envoy's command line after --")
			}
			s := newSidecar()
			s.Dir = filepath.Dir(b.out)
			s.Logger = logger
			s.certificates = certificateCheck{socket: b.socket, bootstrap: b.out, dirs: b.certificates}
			err = s.run(cmd.Context(), f, envoy, cmd.ErrOrStderr())
			if errors.Is(err, context.Canceled) {
				return nil
			}
			return err
		},
	}
	f.add(cmd.Flags())
	logs.Add(cmd)
	return cmd
}

// run is the life of an injected container. It ends with ctx, or when Envoy exits.
func (s *sidecar) run(ctx context.Context, f *captureFlags, command []string, stderr io.Writer) error {
	// 1. Hold the pod's containers back.
	g, err := barrier.Hold(ctx, s.Dir)
	if err != nil {
		return err
	}
	defer g.Release()

	// 2. Capture the traffic. The rules exist already after a restart, or if an init container installs them.
	err = capture.Verify()
	if err != nil && f.agent != "" {
		err = f.install(ctx, stderr)
	}
	if err != nil {
		return err
	}

	// 3. Start Envoy, the probes and the check of a gateway's certificates.
	if err := errors.Join(f.bootstrap.run(io.Discard, stderr), s.Reset()); err != nil {
		return err
	}
	running, fail := context.WithCancelCause(context.WithoutCancel(ctx))
	defer fail(nil)
	if err := s.startHelpers(running, fail); err != nil {
		return err
	}
	stopEnvoy, err := startEnvoy(command, fail)
	if err != nil {
		return err
	}
	defer stopEnvoy()

	// 4. Let the containers start once Envoy is ready.
	serving, terminate := context.WithCancel(running)
	defer terminate()
	defer context.AfterFunc(ctx, terminate)()
	if s.AwaitReady(serving, readyURL) != nil {
		return context.Cause(serving)
	}
	if err := g.Open(); err != nil {
		return err
	}

	// 5. After the application has exited, deliver its data.
	return s.drain(serving, running)
}

// awaitBarrier is the postStart hook. It waits until the barrier opens, which spares the kubelet a failed attempt to
// start the pod's own containers. It succeeds after hookTimeout too, because a failed hook would restart the proxy with
// a growing backoff.
func awaitBarrier(ctx context.Context, dir string) error {
	if err := barrier.CloseAbandoned(dir); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	barrier.Await(ctx, dir)
	return nil
}

// startEnvoy starts a command, and calls exited when it exits. stop sends it SIGTERM, and returns once it has exited.
func startEnvoy(command []string, exited func(error)) (stop func(), _ error) {
	envoy := exec.Command(command[0], command[1:]...)
	envoy.Stdout = os.Stdout
	envoy.Stderr = os.Stderr
	if err := envoy.Start(); err != nil {
		return nil, fmt.Errorf("starting the proxy: %w; its image must have Envoy on its PATH", err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = envoy.Wait() // the state has the cause
		exited(fmt.Errorf("the proxy has ended: %s", envoy.ProcessState))
	}()
	return func() {
		_ = envoy.Process.Signal(syscall.SIGTERM) // fails if it has exited
		<-done
	}, nil
}
