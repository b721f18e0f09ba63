package fleet

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/document"
)

// AwaitFirstState holds back a new cluster's first issuer until the parent's state is stored. Without that state, the
// cluster's workloads would lack the parent's CRLs, and the new root of a rotation that no longer waits for them. It
// returns an error if the stream fails. The exception is a parent whose document format is below 11, which has no state
// to send and answers FailedPrecondition.
func (f *Follower) AwaitFirstState(ctx context.Context) error {
	for a := f.config.Authority; ; {
		next := a.NextDocument()
		if _, noIssuer := a.Document().Active(f.config.Domain, document.KindIssuer); noIssuer == nil || f.stored() != nil {
			return nil
		}
		f.mu.Lock()
		err := cmp.Or(f.lost, f.failure, ctx.Err())
		f.mu.Unlock()
		if status.Code(err) == codes.FailedPrecondition {
			return nil
		} else if err != nil {
			return fmt.Errorf("the first issuer needs the parent's roots and CRLs: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-next:
		case <-time.After(tick):
		}
	}
}
