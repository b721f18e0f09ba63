package audit

import (
	"context"
	"sync/atomic"
)

// This file carries the description of an admin's request to the code that audits its intent, and lets the code that
// knows its outcome audit that.

// The outcomes of admin records. A change has two records: a pending one before it, and one of the next three after it.
const (
	OutcomePending   = "pending"
	OutcomeSucceeded = "succeeded"
	OutcomeFailed    = "failed"
	OutcomeUnknown   = "unknown" // it may take effect despite an error
	OutcomeRead      = "read"
	OutcomeDryRun    = "dry-run"
)

// Description has the fields of an audit record that describe a request.
type Description struct{ Action, Target, Change, Outcome string }

// AdminRequest is an admin's request in progress.
type AdminRequest struct {
	Describe func() Description

	unconfirmed atomic.Bool
	record      atomic.Pointer[func(outcome, detail string)]
}

type requestKey struct{}

// WithRequest returns a context that belongs to a request.
func WithRequest(ctx context.Context, r *AdminRequest) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// RequestOf returns the request that ctx belongs to, or nil.
func RequestOf(ctx context.Context) *AdminRequest {
	r, _ := ctx.Value(requestKey{}).(*AdminRequest)
	return r
}

// MarkUnconfirmed records that a write for the request of ctx, if any, may have taken effect despite an error.
func MarkUnconfirmed(ctx context.Context) {
	if r := RequestOf(ctx); r != nil {
		r.unconfirmed.Store(true)
	}
}

// Announced records that the intent is in an audit log, and how to add the outcome to that log.
func (r *AdminRequest) Announced(record func(outcome, detail string)) { r.record.Store(&record) }

// Conclude records the outcome, if the request was announced, and reports whether it was.
func (r *AdminRequest) Conclude(outcome, detail string) bool {
	if outcome == OutcomeFailed && r.unconfirmed.Load() {
		outcome = OutcomeUnknown
	}
	record := r.record.Load()
	if record != nil {
		(*record)(outcome, detail)
	}
	return record != nil
}
