package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/internal/clock"
)

// A server that has missed a recovery still signs with the stolen keys, and its agents would never leave it. So it
// closes its gRPC port. The process keeps running, because it may have the only good copy of the state.

// serveUntilRetired serves gRPC until ctx is canceled, or until a recovery has retired this server.
func (r *readiness) serveUntilRetired(ctx context.Context, l net.Listener, state backends.Config) error {
	serving, stop := context.WithCancel(ctx)
	defer stop()
	if state.Kubernetes == nil { // the chart restarts its servers, and needs them ready for that
		go func() {
			defer stop()
			r.awaitRetirement(serving, state.SealingKey)
		}()
	}
	if err := r.grpc.Run(serving, l); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// awaitRetirement returns when a recovery has superseded this server, or ctx is canceled. In the first case it stores
// the reason in r.retired.
func (r *readiness) awaitRetirement(ctx context.Context, sealingKey string) {
	for range clock.Ticks(ctx, time.Second) {
		if _, why := r.authority.Fresh(); errors.Is(why, replica.ErrSuperseded) {
			r.retired.Store(new(fmt.Errorf("%w, so this server has closed its port; after a recovery, copy the "+
				"sealing key from a recovered server to %s, and restart this one", replica.ErrSuperseded,
				sealingKey)))
			return
		}
	}
}
