// Package consumers records which processes received SVIDs from an agent: the SVIDs that each may still present, the
// bundle generation that it has acknowledged, and its NACKs. Rotations use this as evidence. A consumer counts until
// its last SVID expires, whether or not it is connected, unless it is proven to be gone. An SVID is written to disk
// before it is served, or else journaled by a server, so the record survives agent restarts.
//
// Nothing is assumed. A consumer has only what it acknowledged, and one with an SVID but no validation context is
// unknown. A table that replaces a lost one gets a new ID, so that it cannot be mistaken for evidence that there are no
// consumers.
package consumers

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sds/socket"
)

// Limits of a table.
const (
	maxConsumers = 20000 // rows
	maxApart     = 1000  // disconnected consumers; beyond this they are merged; see gather
	maxSVIDs     = 64    // per consumer
	maxContexts  = 1000  // per consumer
	maxRejected  = 64    // per consumer
	maxName      = 4096  // bytes of a resource name
	maxMessage   = 300   // bytes of a NACK message
	maxPod       = 160   // bytes of a pod's namespace and name
	maxNode      = 100   // bytes of a node ID

	// strayFor is how long a validation context still counts after its stream closed while the process has other
	// streams. Streams may break and reconnect one at a time.
	strayFor = 2 * time.Minute
	// saveEvery is how often changes that are safe to lose in a crash are written.
	saveEvery = 5 * time.Second
)

// Process identifies a consumer across all its connections and streams.
type Process struct {
	UID   uint32
	PID   int32
	Start uint64 // as in socket.Peer
}

// ProcessOf returns the process behind a connection.
func ProcessOf(p socket.Peer) Process { return Process{p.UID, p.PID, p.Start} }

// SVID is an SVID about to be served, under the resource name that was requested.
type SVID struct {
	Name     string
	Version  string // the resource version that an ACK refers to
	Issuer   []byte // subject key identifier
	Serial   string // hex
	NotAfter time.Time
	Path     string // of its SPIFFE ID
	Lifetime time.Duration
}

// Config configures a Table.
type Config struct {
	File   string       // its directory must exist
	Logger *slog.Logger // nil: nothing is logged
}

// Table is one agent's consumer table. It is safe for concurrent use. One lock covers all its parts, because a report
// and the file must each show one moment.
type Table struct {
	file    string
	logger  *slog.Logger
	lock    *os.File // held for as long as the table is used
	opened  time.Time
	writers writersFile // only Open and the running write use it

	mu        sync.Mutex // guards all below
	id        [16]byte
	rows      rowSet
	roots     currentRoots
	probes    probeResults
	followers followerSet
	dead      map[string]DeadWriter // by Key
	progress  progress
	changed   notify.Guarded // notified when the result of State changes

	dirty   bool      // there are unwritten changes that are safe to lose
	saved   time.Time // when the file was last written
	next    *batch    // the pending write; nil if none
	last    *batch    // the pending or running write; nil if none
	failing bool      // the last write failed
}

// ID identifies the table. A new ID means that the earlier table was lost.
func (t *Table) ID() []byte { return bytes.Clone(t.id[:]) }

// Close waits for the pending writes unless the disk hangs, and releases the file's lock. A later write could replace
// the table of the next process.
func (t *Table) Close() error {
	t.mu.Lock()
	last := t.last
	t.mu.Unlock()
	if last != nil {
		<-last.done
	}
	durable.Prefixes{t.file}.Close()
	return durable.Unlock(t.lock)
}

// Run drops expired entries and saves the table periodically, until ctx is canceled.
func (t *Table) Run(ctx context.Context) error {
	task.Loop{Every: time.Second, Delayed: true}.Run(ctx, task.Do(func() { t.maintain(t.now(), saveEvery) }))
	if b := t.maintain(t.now(), 0); b != nil {
		<-b.done
		if !durable.Faulty(b.err) {
			return b.err
		}
	}
	return nil
}

func (t *Table) now() moment {
	now := time.Now()
	return moment{now, now.Sub(t.opened)}
}

// maintain drops expired entries and starts a write if one is due.
func (t *Table) maintain(now moment, every time.Duration) *batch {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prune(now)
	unsaved := t.dirty || t.followers.dirty
	if !unsaved || (now.wall.Sub(t.saved) < every && !now.wall.Before(t.saved)) {
		return nil
	}
	t.saved = now.wall // even on failure; the write is retried later
	return t.scheduleWrite()
}

// prune drops what has expired or is rejected, and the consumers that are proven to be gone. mu is held.
func (t *Table) prune(now moment) {
	dropped := t.roots.dropRejected(t.rows.withSVIDs())
	changed, settled := t.rows.prune(now)
	if dropped || changed {
		t.modified()
	} else if settled {
		t.signal()
	}
}

// modified records a change that is safe to lose in a crash. mu is held.
func (t *Table) modified() {
	t.dirty = true
	t.signal()
}

// Changed returns a channel that is closed when the result of State changes.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed.Next()
}

// signal wakes the callers of Changed. mu is held.
func (t *Table) signal() {
	t.changed.Notify()
}
