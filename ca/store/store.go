// Package store defines the storage interface for the authority document and implements it with embedded SQLite. A
// store holds one document that changes only by compare-and-swap, a status record for each replica, the
// leader's lease, and shards of rows that the document authenticates.
//
// The store is trusted for availability only. The document is authenticated and its keys are sealed, so write access
// allows at most a rollback or deletion; see the comment of package server.
//
// Opening a store never creates it. Only one process at a time can open the embedded store; packages kubestore and
// postgres are shared.
package store

import (
	"context"
	"errors"
	"io"
	"time"
)

// Errors that callers can test for.
var (
	ErrMissing  = errors.New("no document found")
	ErrConflict = errors.New("the document was modified concurrently")
	ErrLocked   = errors.New("the store is in use by another process")
	ErrClosed   = errors.New("the store is closed")
)

// Size and count limits of a store. An engine with lower limits (Kubernetes) documents them in its package.
const (
	MaxDocument      = 16 << 20
	MaxVersion       = 1 << 62
	MaxStatusRecord  = 1 << 20 // of one replica
	MaxStatusRecords = 256
	MaxName          = 253 // of a replica or lease holder: a lower-case DNS name
)

// Store holds one document. All methods are safe for concurrent use, across processes if the store is shared, and
// return when their context is canceled. Calls to a shared store also time out after 10 s. Errors name the store.
//
// Errors other than those above do not say whether a write happened; Load does. An abandoned write may still take
// effect later, which compare-and-swap makes safe.
//
// Close cancels all calls, including Watch, and later calls return ErrClosed. It may be called twice. It does not
// release the lease, except in the embedded store, whose lease lasts only as long as the process.
type Store interface {
	Document
	Lease
	StatusRecords
	// Watch calls changed after any process changes the document or the status records, and whenever a change may have
	// been missed, including once at the start. Changes may be coalesced, and calls never overlap. Watch retries
	// failures, and returns nil when ctx is canceled or ErrClosed after Close.
	Watch(ctx context.Context, changed func()) error
	io.Closer
}

// Watcher is a Store that tells its changes apart, so that a replica need not load the document after each one.
type Watcher interface {
	// WatchEach is like Watch, but calls document or records for what may have changed. They must not block, and their
	// calls may overlap.
	WatchEach(ctx context.Context, document, records func()) error
	// OwnChange returns the document's version if this handle made the last change that was reported to document, and
	// otherwise 0. The result may also be 0 until the call that makes the change has returned.
	OwnChange() uint64
}

// Document stores the authority document.
type Document interface {
	// Load returns the document and its version, or ErrMissing if none was created. The result reflects every write
	// that was confirmed, to any process, before the call.
	Load(ctx context.Context) (data []byte, version uint64, err error)
	// Create stores the first document; ErrConflict if there is one. The version is above 0 and at most MaxVersion.
	Create(ctx context.Context, version uint64, data []byte) error
	// Replace stores data as version next, which is above old, if the stored version is old; else ErrConflict.
	Replace(ctx context.Context, old, next uint64, data []byte) error
}

// Lease elects the leader. It prevents duplicate work, but does not stop a paused former leader from writing;
// compare-and-swap does that.
type Lease interface {
	// Acquire acquires or renews the lease for holder, for 1 s to 1 min from now. The lease is free if it was never held,
	// was released or has expired. held reports whether holder now has it; if not, by is the current holder.
	Acquire(ctx context.Context, holder string, lifetime time.Duration) (held bool, by string, err error)
	// GiveUp releases the lease immediately. It does nothing unless holder has it.
	GiveUp(ctx context.Context, holder string) error
}

// StatusRecords stores replica status records: one value per replica, which only that replica writes.
type StatusRecords interface {
	// PutStatusRecord stores a replica's status record of at most MaxStatusRecord bytes. It fails if MaxStatusRecords
	// other replicas have one.
	PutStatusRecord(ctx context.Context, replica string, data []byte) error
	// StatusRecords returns all status records by replica. It never returns a subset: records that exceed the limits of
	// PutStatusRecord are an error.
	StatusRecords(ctx context.Context) (map[string][]byte, error)
	// DeleteStatusRecord deletes a status record, if it exists.
	DeleteStatusRecord(ctx context.Context, replica string) error
}
