// Package action carries the description of an admin's request to the code that audits its intent, and lets the code
// that knows its outcome audit that.
package action

import (
	"context"
	"sync/atomic"
)

// The outcomes of admin records. A change has two records: a pending one before it, and one of the next three after it.
const (
	Pending   = "pending"
	Succeeded = "succeeded"
	Failed    = "failed"
	Unknown   = "unknown" // it may take effect despite an error
	Read      = "read"
	DryRun    = "dry-run"
)

// Description has the fields of an audit record that describe a request.
type Description struct{ Action, Target, Change, Outcome string }

// Request is an admin's request in progress.
type Request struct {
	Describe func() Description

	unconfirmed atomic.Bool
	record      atomic.Pointer[func(outcome, detail string)]
}

type key struct{}

// With returns a context that belongs to a request.
func With(ctx context.Context, r *Request) context.Context { return context.WithValue(ctx, key{}, r) }

// Of returns the request that ctx belongs to, or nil.
func Of(ctx context.Context) *Request {
	r, _ := ctx.Value(key{}).(*Request)
	return r
}

// MarkUnconfirmed records that a write for the request of ctx, if any, may have taken effect despite an error.
func MarkUnconfirmed(ctx context.Context) {
	if r := Of(ctx); r != nil {
		r.unconfirmed.Store(true)
	}
}

// Announced notes that the intent is in an audit log, and how to add the outcome to that log.
func (r *Request) Announced(record func(outcome, detail string)) { r.record.Store(&record) }

// Conclude records the outcome, if the request was announced, and reports whether it was.
func (r *Request) Conclude(outcome, detail string) bool {
	if outcome == Failed && r.unconfirmed.Load() {
		outcome = Unknown
	}
	record := r.record.Load()
	if record != nil {
		(*record)(outcome, detail)
	}
	return record != nil
}
