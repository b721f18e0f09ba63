package evidence

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/limits"
)

// Ledger tracks the consumers of this replica, and keeps the evidence about them in the replica's status record. Its
// exported fields record and list the consumers. All methods are safe for concurrent use.
type Ledger struct {
	Recorder   *Recorder
	InFlight   *InFlight
	Lockouts   *Lockouts
	Liveness   *Liveness
	Exclusions *Exclusions
	Inventory  *Inventory
	Lagging    *Lagging
	Programs   *Programs

	config   *Config
	table    *table
	changes  *changeFlags
	snapshot *snapshotFile
	dropLog  *rate.Sometimes // see scan
	closed   atomic.Bool     // the final status record is being written, so nothing may be signed

	// mu guards the fields below, so that the evidence in a status record belongs to one phase. It is taken before a
	// shard's lock, the status records', and those of the exported fields.
	mu            sync.Mutex
	phase         phase
	skips         skipList
	previous      previousProcess
	peers         peerEvidence
	announced     announcement
	pacer         pacer
	siblingCRLs   string // see SetSiblingCRLs
	nextBundleKey string // see SetNextBundleKey
}

// New returns a ledger. If it has status records, it loads the consumers of the replica's previous process.
func New(c Config) *Ledger {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	changes := &changeFlags{touched: make(chan struct{}, 1)}
	t := newTable(changes)
	l := &Ledger{
		InFlight: new(InFlight), Lockouts: newLockouts(changes), Liveness: newLiveness(changes),
		Exclusions: new(Exclusions),
		config:     &c, table: t, changes: changes, dropLog: &rate.Sometimes{First: 10, Interval: time.Second},
		previous: previousProcess{config: &c, start: time.Now()},
		pacer:    pacer{changes: changes, consumers: &t.count},
	}
	l.Recorder = &Recorder{config: &c, table: t, lockouts: l.Lockouts}
	l.Inventory = &Inventory{table: t, liveness: l.Liveness, lock: l.lockClassifier}
	l.Lagging = &Lagging{lock: l.lockClassifier}
	l.Programs = &Programs{config: &c, table: t, lock: l.lockClassifier}
	l.snapshot = &snapshotFile{path: c.File, sealer: c.Sealer, logger: c.Logger, table: t, lockouts: l.Lockouts}
	l.announced = announcement{config: &c, lastExpiry: &t.lastExpiry, previous: &l.previous, longest: c.Lifetime}
	l.pacer.resetUrgentWrites(0)
	if c.StatusRecords == nil {
		return l
	}
	if c.File != "" {
		l.previous.restored, l.previous.fromSnapshot = l.snapshot.restore()
	}
	if c.Journal != "" {
		l.previous.restored = t.openJournal(&c, l.previous.restored, l.previous.start)
	}
	c.StatusRecords.Last(l.close)
	return l
}

// classifier returns the rules for one pass over the entries. The caller holds mu for as long as it uses them.
func (l *Ledger) classifier() *classifier {
	return &classifier{
		config: l.config, table: l.table, phase: l.phase, skips: l.skips, previous: &l.previous, peers: &l.peers,
		lockouts: l.Lockouts, liveness: l.Liveness.current(), exclusions: l.Exclusions.current(),
	}
}

// lockClassifier is the ledger's classifierLock.
func (l *Ledger) lockClassifier() (c *classifier, unlock func()) {
	l.mu.Lock()
	return l.classifier(), l.mu.Unlock
}

// SetSkips gives the ledger the consumers that an admin has skipped in the current rotation.
func (l *Ledger) SetSkips(all []wait.Skip) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.skips = all
}

// SetReportRequester sets the function that requests fresh reports from the connected agents.
func (l *Ledger) SetReportRequester(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pacer.requestReports = f
}

// Goal returns the current goal and the number of tracked consumers.
func (l *Ledger) Goal() (document.Goal, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	goal := document.Goal{Generation: l.phase.goal.Generation, Leave: slices.Clone(l.phase.goal.Leave)}
	return goal, int(l.table.count.Load())
}

// DeclareLimits exports the usage of the ledger's limit.
func (l *Ledger) DeclareLimits(r prometheus.Registerer) {
	limits.DeclareCapacity(r, "consumers", func() (used, limit int64) {
		return l.table.count.Load(), l.table.limit.Load()
	})
}
