package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"time"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/process"
)

// startTimeout is how long a server lets systemd wait for its readiness. It may be waiting for a parent or an admin.
const startTimeout = 30 * time.Second

// Serve runs a server as the main job of this process, until ctx is canceled.
func Serve(ctx context.Context, settings *Settings, logger *slog.Logger) error {
	// Open and Listen do for real what the rest of the check predicts.
	if err := checkStart(ctx, settings, new(config.Check), nil); err != nil {
		return err
	}
	s, err := Open(ctx, settings, logger)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, _, err := s.Listen(); err != nil {
		return err
	}
	tuneRuntime()
	process.DeclareMemory(s.state.registry)
	go process.BoundGarbage(ctx)
	defer process.LogStopping(ctx, logger)()
	go process.NotifyWhenReady(ctx, func() error {
		if s.readiness.wasReady.Load() {
			return nil
		}
		return cmp.Or(s.readiness.ready(), errors.New("the server is starting"))
	}, startTimeout, logger)
	return s.Run(ctx, nil)
}

// tuneRuntime tunes the runtime for throughput, as measured by test/bench/csr.
func tuneRuntime() {
	// An fsync of the audit log blocks for about 0.2 ms, and the runtime counts its thread as running for most of that
	// time. An extra P keeps the cores busy meanwhile, which gains 10% on two cores.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1)
	}
}
