// Package replica maintains one server's copy of the authority document. It watches the store, applies changes by
// compare-and-swap, registers the replica, and takes part in leader election.
//
// A high-water mark outside the store detects a document that was rolled back. The package does not interpret the
// authorities; that is package authority. Issuing a certificate never calls the store.
package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/trust"
)

// Intervals and timeouts.
const (
	pollEvery    = 10 * time.Second // in case a watch event is missed
	loadTimeout  = 10 * time.Second
	writeTimeout = 20 * time.Second
	// left for a write after its caller cancels, so a server can stop while its store hangs
	stopTime   = 5 * time.Second
	maxTries   = 30 // of a change that conflicts with others
	firstPause = 5 * time.Millisecond
	maxPause   = 500 * time.Millisecond
	downAfter  = 5 * time.Minute // a longer store outage is logged as an error
)

// Errors that callers distinguish.
var (
	// ErrUnchanged is returned by a change function that has nothing to change. Nothing is written, and Change
	// succeeds if the store confirms the document.
	ErrUnchanged = errors.New("nothing to change")
	// ErrNotLeader means that another replica, or none, is the leader.
	ErrNotLeader = errors.New("this replica is not the leader")
	// ErrRolledBack means that the stored document is older than one seen before, or from a different history.
	ErrRolledBack = errors.New("the authority document was rolled back or replaced")
	// ErrSuperseded means that the stored document is from a later restore or recovery, and that this replica cannot
	// open it. Nothing authenticates that.
	ErrSuperseded = errors.New("a recovery or a restore has replaced the state with one that this server cannot open")
)

// Config configures a Replica.
type Config struct {
	Name     string // of this replica
	Domain   trust.Domain
	Store    store.Store
	Sealer   *keys.Sealer
	Logger   *slog.Logger
	Log      *audit.Log        // for Forget and changes of the format
	MarkFile string            // high-water mark file; empty for none
	Issuance document.LogState // its issuance log; zero without one
	MaxTTL   time.Duration     // the longest lifetime that it signs; see document.LogState.SetMaxTTL
	// Idle promises that the process signs no SVID before it calls Replica.Serve. A command or a failed start then does
	// not count as the replica's first process; see Replica.First.
	Idle bool
}

// Replica is a replica's copy of the document, with write access to it.
type Replica struct {
	config           Config
	by               string // name and a random process ID, so that no two processes write the same bytes
	snapshot         atomic.Pointer[document.Document]
	fresh            atomic.Pointer[freshness]
	reportedVersions atomic.Pointer[reportedVersions]
	stamp            atomic.Pointer[stamp] // the cached result of HighWaterMark
	lease            atomic.Pointer[lease]
	holder           atomic.Value // name of the replica with the lease; see LeaseHolder
	logID            atomic.Uint32
	size             atomic.Int64  // of data
	lastRun          atomic.Int64  // when this process last ran, in Unix nanoseconds
	woke             atomic.Int64  // when it resumed, until it checks the store; otherwise 0. See awake
	changed          chan struct{} // see Changed
	wake             chan struct{} // see Wake
	reported         chan struct{} // the store has reported a change of the document; see Watch
	elected          chan struct{} // see Elected
	adopted          notify.Signal // see NextDocument

	clock *clock.Monitor // see UseClock
	unfit func() error   // see SetLeaderCheck
	term  uint64         // this process's last term as leader, or 0; owned by TakeLease
	rest  time.Time      // no attempt to lead before this time; owned by TakeLease

	// lock is the change lock, held by sending to it so that waiting can be canceled. It guards the fields below and
	// writes to snapshot, and is held during store calls.
	lock   chan struct{}
	data   []byte // stored form of the document
	marked uint64 // version that the mark has
	first  bool   // see First; not changed after Open
	opened bool   // Open has returned
	// no process of this replica has served yet, so the mark stays at version 0
	unused bool
	take   func(context.Context, *document.Document)                   // see OnTake
	wrote  func(ctx context.Context, before, after *document.Document) // see OnWrite

	follower Follower // see Attach
}

// freshness says when the store last confirmed the document.
type freshness struct {
	confirmed time.Time
	why       error // error of the last attempt
	back      error // ErrRolledBack, from when that was found until the store confirms the document
	loud      bool  // why was logged as an error
}

// Open loads the document, checks it against the high-water mark, stores its migration and registers this replica if
// necessary. It fails with ErrOldReplica beside a replica that cannot read a migrated document.
func Open(ctx context.Context, c Config) (*Replica, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	h := &Replica{
		config: c, by: fmt.Sprintf("%s %08x", c.Name, uint32(random.Uint64())), changed: make(chan struct{}, 1),
		wake: make(chan struct{}, 1), elected: make(chan struct{}, 1), lock: make(chan struct{}, 1),
		reported: make(chan struct{}, 1),
	}
	data, version, err := c.Store.Load(ctx)
	if errors.Is(err, store.ErrMissing) {
		return nil, fmt.Errorf("%w: run `chancery authority init -c FILE` once", err)
	} else if err != nil {
		return nil, err
	}
	doc, err := document.Decode(data, version, c.Sealer)
	if err != nil {
		return nil, err
	}
	if err := doc.CheckDomain(c.Domain); err != nil {
		return nil, err
	}
	h.config.Domain, _ = doc.LineageKey(c.Domain) // MACs are bound to the lineage's first name
	if err := h.checkMark(doc, data); err != nil {
		return nil, err
	}
	// A start that is going to fail must not migrate.
	if err := doc.CheckRegister(c.Name, c.Issuance); err != nil {
		return nil, err
	}
	// Only a migration needs the status records to be readable, and it reads them again.
	if err := c.refuseOld(ctx, doc); errors.Is(err, ErrOldReplica) {
		return nil, err
	}
	h.data = data
	h.unused = c.Idle && h.first
	h.size.Store(int64(len(data)))
	h.snapshot.Store(doc)
	h.fresh.Store(&freshness{confirmed: time.Now()})
	if err := h.putMark(); err != nil { // before the document lists us: from then on a missing mark is an error
		return nil, err
	}
	if err := h.migrate(ctx); err != nil {
		return nil, err
	}
	if err := h.register(ctx); err != nil {
		return nil, err
	}
	h.opened = true
	return h, nil
}

// OnTake sets a function that is called, under the change lock, with each newly adopted document, and with the current
// one after each poll. Call it before Run.
func (h *Replica) OnTake(f func(context.Context, *document.Document)) { h.take = f }

// OnWrite sets a function that is called after each change by this replica. Call it before Run.
func (h *Replica) OnWrite(f func(ctx context.Context, before, after *document.Document)) { h.wrote = f }

// First reports whether the high-water mark shows that no earlier process of this replica has served, so that it has
// signed nothing before. It is false without a mark.
func (h *Replica) First() bool { return h.first }

// ReplicaName returns this replica's name.
func (h *Replica) ReplicaName() string { return h.config.Name }

// LogID returns the log ID, which is the prefix of this replica's serials.
func (h *Replica) LogID() uint32 { return h.logID.Load() }

// Document returns the document in use. Callers must not change it.
func (h *Replica) Document() *document.Document { return h.snapshot.Load() }

// Size returns the document's size in the store and its limit, in bytes. It does not call the store.
func (h *Replica) Size() (used, limit int64) {
	if packing, ok := h.config.Store.(interface{ PackedSize() (used, limit int64) }); ok {
		// Of the packed and the plain size, report the one that is closer to its limit.
		if used, limit = packing.PackedSize(); used*store.MaxDocument > h.size.Load()*limit {
			return used, limit
		}
	}
	return h.size.Load(), store.MaxDocument
}

// Domain returns the key of the configured trust domain's lineage.
func (h *Replica) Domain() trust.Domain { return h.config.Domain }

// Changed is signaled after each change of the document, except those by ChangeQuietly.
func (h *Replica) Changed() <-chan struct{} { return h.changed }

// NextDocument returns a channel that is closed when a newer document is in use. Unlike Changed, it serves any number
// of waiters. Call it before Document.
func (h *Replica) NextDocument() <-chan struct{} { return h.adopted.Next() }

// Fresh returns when the store last confirmed the current document, and the error of the last attempt. While that
// fails, issuing continues and changes are blocked.
func (h *Replica) Fresh() (confirmed time.Time, why error) {
	f := h.fresh.Load()
	return f.confirmed, f.why
}

// Err returns an error if this replica must not serve: its document may be older than one that others have seen, or
// another server uses its log. A store outage is not such an error; see Fresh.
func (h *Replica) Err() error {
	if back := h.fresh.Load().back; back != nil {
		return back
	}
	if err := h.MaySign(); err != nil {
		return err
	}
	if err := h.behind(time.Now()); err != nil {
		return err
	}
	return h.Ours(h.Document())
}

// Ours returns an error if the document lists this replica's log under another name. Two servers then have copies of
// the log, and their serials are indistinguishable.
func (h *Replica) Ours(d *document.Document) error {
	own := d.Own(h.config.Name, h.config.Issuance.Key)
	if own != nil && own.Replica != h.config.Name && own.Replica != "" {
		return fmt.Errorf(
			"replica %s runs with a copy of the issuance log of this replica, %s: give each server its own log",
			own.Replica, h.config.Name)
	}
	return nil
}

// register ensures that the document lists this replica as live, under its name and with its longest lifetime.
func (h *Replica) register(ctx context.Context) error {
	doc := h.snapshot.Load()
	c := h.config
	own := doc.Own(c.Name, c.Issuance.Key)
	if own != nil {
		if err := own.Check(c.Issuance); err != nil {
			return err
		}
		h.logID.Store(own.ID)
		if own.DeclaredDead == nil && own.Replica == c.Name && own.HasMaxTTL(c.MaxTTL) {
			return nil
		}
	}
	have := c.Issuance
	if have.Key == "" {
		have.ID = h.LogID()
	}
	err := h.change(ctx, false, func(next *document.Document) error {
		err := next.Register(c.Name, have)
		if err == nil {
			next.Own(c.Name, have.Key).SetMaxTTL(c.MaxTTL, time.Now())
		}
		return err
	})
	if err != nil {
		return err
	}
	own = h.snapshot.Load().Own(c.Name, c.Issuance.Key)
	h.logID.Store(own.ID)
	c.Logger.Info("registered as a replica", "replica", c.Name, "log_id", own.ID)
	return nil
}

// Change applies f to a copy of the newest document and stores it as the next version. After a conflict f runs again on
// the newer document, so it must have no other effects. It takes the change lock.
func (h *Replica) Change(ctx context.Context, f func(next *document.Document) error) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	return h.change(ctx, false, f)
}

// ChangeQuietly stores a change that is only bookkeeping. Unlike Change, it does not signal Changed, and ErrUnchanged
// succeeds without the store.
func (h *Replica) ChangeQuietly(ctx context.Context, f func(next *document.Document) error) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	return h.change(ctx, true, f)
}

// acquire takes the change lock, unless ctx is canceled first.
func (h *Replica) acquire(ctx context.Context) error {
	select {
	case h.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for another change of the authority document: %w", ctx.Err())
	}
}

func (h *Replica) release() { <-h.lock }

// change applies f and stores the result, with retries after a conflict. If f fails or changes nothing, change reloads
// the document, because f may have judged an outdated one. The caller holds the lock or has exclusive access.
func (h *Replica) change(ctx context.Context, quiet bool, f func(next *document.Document) error) error {
	retry := backoff.Backoff{Initial: firstPause / 2, Max: maxPause / 2, Jitter: 1} // uniform between 0 and the pause
	gate := formatGate{config: h.config, atStart: !h.opened}
	for n := 1; ; n++ {
		before := h.snapshot.Load()
		next, err := before.Next(h.data)
		if err != nil {
			return err
		}
		next.By = h.by
		if err = f(next); err == nil {
			next.RecordTaints(before)
			err = gate.pass(ctx, before, next)
		}
		if err != nil {
			unconfirmed := h.reload(ctx)
			switch {
			case n < maxTries && unconfirmed == nil && h.snapshot.Load().Version > before.Version:
				continue // f may succeed on the newer document
			case !errors.Is(err, ErrUnchanged):
				return err
			case unconfirmed != nil && !quiet: // another replica may have undone what f found in effect
				return fmt.Errorf("nothing was changed, and this replica's state may be outdated: %w", unconfirmed)
			}
			return nil
		}
		if err = h.write(ctx, next, quiet); err == nil {
			if h.wrote != nil {
				h.wrote(context.WithoutCancel(ctx), before, next)
			}
		} else if !errors.Is(err, store.ErrConflict) {
			audit.MarkUnconfirmed(ctx)
		}
		if !errors.Is(err, store.ErrConflict) || n == maxTries {
			return err
		}
		if !clock.Sleep(ctx, retry.Next()) {
			return errors.Join(err, ctx.Err())
		}
		if n > 1 { // under steady writes by others, the document would be stale after every pause
			_ = h.reload(ctx) // the write reports a failure
		}
	}
}

// Change applies f to the stored document and stores the result, for commands that have no Replica. It checks no
// high-water mark and registers no replica. It never raises the stored format, because it cannot write an audit record.
func Change(ctx context.Context, st store.Store, s *keys.Sealer, f func(next *document.Document) error) error {
	return Config{Store: st, Sealer: s}.change(ctx, f)
}

// change implements the function Change. If c has an audit log, it may also raise the stored format.
func (c Config) change(ctx context.Context, f func(next *document.Document) error) error {
	gate := formatGate{config: c}
	for n := 1; ; n++ {
		data, version, err := c.Store.Load(ctx)
		if err != nil {
			return err
		}
		doc, err := document.Decode(data, version, c.Sealer)
		if err != nil {
			return err
		}
		next, err := doc.Next(data)
		if err != nil {
			return err
		}
		if err := f(next); errors.Is(err, ErrUnchanged) {
			return nil
		} else if err != nil {
			return err
		}
		next.RecordTaints(doc)
		next.By = ""
		if from := doc.StoredFormat(); next.Format > from && c.Log == nil {
			return fmt.Errorf("raising the state's format from %d to %d needs an audit log", from, next.Format)
		}
		if err := gate.pass(ctx, doc, next); err != nil {
			return err
		}
		if data, err = next.Encode(c.Sealer); err != nil {
			return err
		}
		err = c.Store.Replace(ctx, version, next.Version, data)
		if !errors.Is(err, store.ErrConflict) || n == maxTries {
			return err
		}
	}
}

// lasting returns a context that times out after long, or stopTime after parent is canceled.
func lasting(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(parent), timeout)
	stop := context.AfterFunc(parent, func() {
		timer := time.AfterFunc(stopTime, cancel)
		context.AfterFunc(ctx, func() { timer.Stop() })
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// write stores next as the following version. It outlasts a canceled ctx, because the outcome would otherwise be
// unknown. After an error it reloads the document to find out whether the write happened. Caller holds the lock or has
// exclusive access.
func (h *Replica) write(ctx context.Context, next *document.Document, quiet bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	lasts, end := lasting(ctx, writeTimeout+loadTimeout+time.Second) // covers the write and the reload
	defer end()
	ctx = context.WithoutCancel(ctx)
	data, err := next.Encode(h.config.Sealer)
	if err != nil {
		return err
	}
	if len(data) > store.MaxDocument {
		return fmt.Errorf("the authority document would have %d bytes; the limit is %d", len(data), store.MaxDocument)
	}
	adopt, err := h.prepare(lasts, next)
	if err != nil {
		return err
	}
	timed, cancel := context.WithTimeout(lasts, writeTimeout)
	defer cancel()
	begun := time.Now()
	err = h.config.Store.Replace(timed, h.snapshot.Load().Version, next.Version, data)
	if err == nil {
		adopt()
		h.adopt(ctx, next, data, quiet)
		h.confirm(begun, nil, false)
		return nil
	}
	if failed := h.reload(lasts); failed != nil {
		return fmt.Errorf("%w; the outcome of the write is unknown: %w", hidden{err}, failed)
	}
	// The write has happened despite the error if the stored document is this one, or descends from it.
	if bytes.Equal(h.data, data) || h.snapshot.Load().Has(next.Version, document.Hash(data)) {
		return nil
	}
	return err
}

// hidden hides a wrapped error from errors.Is, so that a write with an unknown outcome is not retried as a conflict.
type hidden struct{ error }

// adopt makes a document the current one. Caller holds the lock or has exclusive access.
func (h *Replica) adopt(ctx context.Context, next *document.Document, data []byte, quiet bool) {
	if from := h.snapshot.Load().StoredFormat(); from != next.StoredFormat() {
		h.config.Logger.Info("the state's format changed", "from", from, "to", next.StoredFormat())
	}
	h.data = data
	h.size.Store(int64(len(data)))
	h.snapshot.Store(next)
	h.caughtUp()
	if h.take != nil {
		h.take(ctx, next)
	}
	h.adopted.Notify()
	if err := h.putMark(); err != nil { // retried at the next poll
		h.config.Logger.Error(
			"failed to write the high-water mark; a rollback of the authority document would go undetected after "+
				"a restart", "reason", err.Error())
	}
	if !quiet {
		notify.Wake(h.changed)
	}
}

// newer decodes the stored document, or returns nil if it is the current one. It rejects one that does not descend from
// the current one.
func (h *Replica) newer(data []byte, version uint64) (*document.Document, error) {
	have := h.snapshot.Load()
	switch {
	case version < have.Version:
		return nil, rolledBack("the store has version %d, but this replica has seen version %d", version, have.Version)
	case version == have.Version && bytes.Equal(data, h.data):
		return nil, nil
	}
	next, err := document.Decode(data, version, h.config.Sealer)
	switch {
	case err != nil && !document.SameEpoch(version, have.Version):
		return nil, fmt.Errorf("%w: %w", ErrSuperseded, err)
	case err != nil:
		return nil, err
	case version == have.Version:
		return nil, rolledBack("version %d in the store differs from the one that this replica has seen", version)
	case !next.Follows(have.Version, document.Hash(h.data)):
		return nil, rolledBack("version %d in the store does not descend from version %d, which this replica has seen",
			version, have.Version)
	}
	return next, nil
}

// rolledBack is ErrRolledBack, with what was found and what to do.
func rolledBack(format string, args ...any) error {
	return fmt.Errorf("%w: %s. An older copy replaced it, or the store lost confirmed writes. Issuance stops until "+
		"you restore the newest state: on Kubernetes with the chart's restoreFrom, on hosts with `chancery state "+
		"import EXPORT --as NAME --confirm TRUST-DOMAIN` (docs/operate/recovery.md#the-store-was-rolled-back)",
		ErrRolledBack, fmt.Sprintf(format, args...))
}

// confirm records the result of a store call that started at begun. answered is set if the store responded, so that err
// is a rejection of its document. A brief outage is a warning, because it needs no action. A long outage or a rejected
// document is an error.
func (h *Replica) confirm(begun time.Time, err error, answered bool) {
	defer h.clearSuspension(begun) // last, so that signing resumes with the new state
	before := h.fresh.Load()
	after := &freshness{confirmed: before.confirmed, why: err, back: before.back, loud: before.loud && err != nil}
	level := slog.LevelWarn
	if errors.Is(err, ErrRolledBack) {
		after.back = err
	}
	if err == nil {
		after.confirmed = begun
		after.back = nil
	} else if answered || time.Since(after.confirmed) > downAfter {
		level = slog.LevelError
	}
	escalated := level == slog.LevelError && !before.loud
	switch {
	case err != nil && (before.why == nil || escalated):
		after.loud = level == slog.LevelError
		h.config.Logger.Log(context.Background(), level,
			"cannot confirm the authority document with the store; issuing continues with the last known version, "+
				"and changes are blocked",
			"confirmed", after.confirmed.UTC(), "reason", err.Error())
	case err == nil && before.why != nil:
		h.config.Logger.Info("the store confirms the authority document again", "version", h.snapshot.Load().Version)
	}
	h.fresh.Store(after)
}
