package replica

import (
	"context"

	"github.com/chancery-project/chancery/ca/document"
)

// ErrNotDriver is ErrNotLeader.
//
// Deprecated: use ErrNotLeader.
var ErrNotDriver = ErrNotLeader

// Drives is IsLeader.
//
// Deprecated: use IsLeader.
func (h *Hold) Drives() bool { return h.IsLeader() }

// Driving is Elected.
//
// Deprecated: use Elected.
func (h *Hold) Driving() <-chan struct{} { return h.Elected() }

// Drive is ChangeAsLeader.
//
// Deprecated: use ChangeAsLeader.
func (h *Hold) Drive(ctx context.Context, f func(next *document.Document) error) error {
	return h.ChangeAsLeader(ctx, f)
}

// OnDrive is SetLeaderCheck.
//
// Deprecated: use SetLeaderCheck.
func (h *Hold) OnDrive(unfit func() error) { h.SetLeaderCheck(unfit) }
