package sds

import (
	"cmp"
	"context"

	"github.com/chancery-project/chancery/sds/socket"
)

// Source returns a caller's current view and a channel that is closed when there is a newer one. It must not block or
// return a nil view, and must be safe for concurrent use. The agent's are built on views.current, in
// agent/view.go.
type Source func() (*View, <-chan struct{})

// forWorkloadAPI returns a source that prefers View.Workload.
func (s Source) forWorkloadAPI() Source {
	return func() (*View, <-chan struct{}) {
		v, changed := s()
		return cmp.Or(v.Workload, v), changed
	}
}

// Attest identifies a peer and returns the source of its views. It is called once per stream, when the stream opens. An
// error results in PermissionDenied: its text is logged, and the caller sees only the Reason of a *Refused.
type Attest func(ctx context.Context, p socket.Peer) (Source, error)

// Refused is an Attest error whose Reason is safe to send to the caller and to use as a metric label. Reason must come
// from a small fixed set of snake_case codes, such as "uid_not_allowed".
type Refused struct {
	Reason string
	Err    error
	// Temporary is set if the agent cannot tell yet who the caller is. The caller then gets Unavailable.
	Temporary bool
}

// Error returns the reason and the details.
func (r *Refused) Error() string {
	if r.Err == nil {
		return r.Reason
	}
	return r.Reason + ": " + r.Err.Error()
}

// Unwrap returns the details.
func (r *Refused) Unwrap() error { return r.Err }
