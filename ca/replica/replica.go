package replica

import (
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
	Election   *Election
	AgentMarks *AgentMarks

	config     Config
	by         string // name and a random process ID, so that no two processes write the same bytes
	snapshot   atomic.Pointer[document.Document]
	fresh      atomic.Pointer[freshness]
	logID      atomic.Uint32
	size       atomic.Int64   // of data
	changed    chan struct{}  // see Changed
	wake       chan struct{}  // see Wake
	reported   chan struct{}  // the store has reported a change of the document; see Watch
	adopted    notify.Signal  // see NextDocument
	clock      *clock.Monitor // see UseClock
	suspension suspension

	// lock is the change lock, held by sending to it so that waiting can be canceled. It guards the fields below and
	// writes to snapshot, and is held during store calls.
	lock   chan struct{}
	data   []byte // stored form of the document
	mark   markKeeper
	opened bool                                                        // Open has returned
	take   func(context.Context, *document.Document)                   // see OnTake
	wrote  func(ctx context.Context, before, after *document.Document) // see OnWrite

	follower Follower // see Attach
}

// newReplica returns a Replica that has no document yet.
func newReplica(c Config) *Replica {
	h := &Replica{
		config: c, by: fmt.Sprintf("%s %08x", c.Name, uint32(random.Uint64())), changed: make(chan struct{}, 1),
		wake: make(chan struct{}, 1), lock: make(chan struct{}, 1), reported: make(chan struct{}, 1),
	}
	h.suspension = suspension{logger: c.Logger, wake: h.wake}
	h.mark = markKeeper{config: &h.config}
	h.AgentMarks = &AgentMarks{config: &h.config, replica: h}
	h.Election = &Election{config: &h.config, replica: h, elected: make(chan struct{}, 1)}
	return h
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
	h := newReplica(c)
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
	if err := h.mark.check(doc, data); err != nil {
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
	h.mark.unused = c.Idle && h.mark.first
	h.size.Store(int64(len(data)))
	h.snapshot.Store(doc)
	h.fresh.Store(&freshness{confirmed: time.Now()})
	if err := h.mark.put(doc, data); err != nil { // before the document lists us: from then on a missing mark is an error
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

// UseClock makes the replica neither lead nor sign while the monitor objects. Call it before Run.
func (h *Replica) UseClock(m *clock.Monitor) { h.clock = m }

// Clock returns the monitor of UseClock, or nil, which trusts the clock.
func (h *Replica) Clock() *clock.Monitor { return h.clock }

// First reports whether the high-water mark shows that no earlier process of this replica has served, so that it has
// signed nothing before. It is false without a mark.
func (h *Replica) First() bool { return h.mark.first }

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

// IsLeader reports whether this replica is the leader. ChangeAsLeader checks that again for each change.
func (h *Replica) IsLeader() bool { return h.Election.check(h.Document()) == nil }

// Err returns an error if this replica must not serve: its document may be older than one that others have seen, or
// another server uses its log. A store outage is not such an error; see Fresh.
func (h *Replica) Err() error {
	if back := h.fresh.Load().back; back != nil {
		return back
	}
	if err := h.MaySign(); err != nil {
		return err
	}
	if err := h.AgentMarks.behind(time.Now()); err != nil {
		return err
	}
	return h.Ours(h.Document())
}

// MaySign returns an error while this replica must not sign:
//
//   - Its clock is wrong, or it was suspended and has not checked the store since.
//   - An agent has reported a taint in a document version that it lacks. Its own issuer may be the tainted one.
//   - It cannot load another version that an agent has seen. That version may have revoked the caller.
func (h *Replica) MaySign() error {
	if err := h.clock.MaySign(); err != nil {
		return err
	}
	if err := h.suspension.check(time.Now()); err != nil {
		return err
	}
	return h.AgentMarks.maySign()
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

// Serve records in the mark that this replica may sign SVIDs from now on. A process with Config.Idle must not sign any
// before Serve has succeeded.
func (h *Replica) Serve(ctx context.Context) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	h.mark.unused = false
	return h.mark.put(h.snapshot.Load(), h.data)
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
