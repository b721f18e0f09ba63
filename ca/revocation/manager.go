package revocation

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Manager.
type Config struct {
	Domain        trust.Domain
	Authority     *authority.Manager
	Issuance      *issuelog.Log       // nil without one
	StatusRecords *statusrecord.Store // replica status store; nil for a single server
	Logger        *slog.Logger
	Metrics       prometheus.Registerer
	Publish       func(*Lists) // called serially with each new state; should not block
	// Acknowledge records in this replica's status record that it uses a document, along with any related evidence. If
	// it is nil, only the version is recorded.
	Acknowledge func(context.Context, *document.Document) error
	// RenewalAge is the longest time after a token for which certificates renew each other. At least a day is assumed.
	RenewalAge time.Duration
}

// stateOf returns the state that a document has under the configured name, or nil.
func (c *Config) stateOf(doc *document.Document) *document.DomainState {
	return doc.Domains[c.Domain.String()]
}

// Manager applies revocations and maintains the CRLs. Each Refresh has the collector find the revoked certificates,
// the numbering agree on their listing, and issuerCRLs and rootCRLs sign it. Those parts have no locks of their own,
// because a Refresh must change them together.
type Manager struct {
	config    *Config
	limits    *crlLimits
	searcher  *searcher
	previewer *previewer
	misdated  *misdatedRevoker

	set       *atomic.Pointer[Set] // the collector stores it
	state     atomic.Pointer[State]
	refreshed chan struct{} // closed after the first Refresh
	once      sync.Once     // closes refreshed

	mu         notify.Mutex // guards all below; held while CRLs are made
	collector  *collector
	loaded     *loadedDocument // this and the next four are parts of the collector, which alone changes them
	matches    *ownMatches
	record     *ownRecord
	peers      *peerRecords
	ancestry   *ancestry
	numbers    *numbering
	issuerCRLs *issuerCRLs
	rootCRLs   *rootCRLs
	ack        *acknowledger

	due        time.Time // when to review the CRLs regardless
	failing    time.Time // since when Refresh fails; zero after a success
	published  *Lists
	off, stale []string // State.Off and State.Stale
}

// New returns a Manager. The document's revocations are enforced at once; CRLs follow with Refresh or Run.
func New(config Config) *Manager {
	c := &config
	limits := &crlLimits{maxSmall: smallEntries, maxEntries: MaxEntries, maxFull: MaxFullEntries}
	searcher := &searcher{config: c, limits: limits}
	k := newCollector(c, limits, searcher)
	m := &Manager{
		config: c, limits: limits, searcher: searcher, set: &k.set, refreshed: make(chan struct{}),
		previewer: &previewer{config: c, searcher: searcher},
		misdated:  &misdatedRevoker{config: c, searcher: searcher},

		collector: k, loaded: k.loaded, matches: k.matches, record: k.record, peers: k.peers, ancestry: k.ancestry,
		numbers: &numbering{
			config: c, limits: limits, collector: k, loaded: k.loaded, peers: k.peers, started: time.Now(), gather: gather,
		},
		issuerCRLs: &issuerCRLs{config: c, limits: limits}, rootCRLs: &rootCRLs{config: c, wait: rootWait},
		ack: &acknowledger{config: c},
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	k.positions.load()
	k.loadDocument(c.Authority.Document())
	m.describe(errors.New("the server has just started"))
	if c.Metrics != nil {
		registerMetrics(c.Metrics, m.State)
	}
	return m
}

// Set returns what is revoked now. It follows the document even while a search of the log delays Refresh.
func (m *Manager) Set() *Set {
	for {
		s := m.set.Load()
		doc := m.config.Authority.Document()
		if s.version >= doc.Version {
			return s
		}
		next := *s
		next.version = doc.Version
		all := doc.Revocations(m.config.Domain)
		names := doc.Names(m.config.Domain)
		if !s.predicates.Of(names) || !sameRevocations(all, s.predicates.All) {
			next.use(NewPredicates(names, all))
		}
		m.set.CompareAndSwap(s, &next)
	}
}

func sameRevocations(a, b []document.Revocation) bool {
	same := func(x, y *time.Time) bool {
		if x == nil || y == nil {
			return x == y
		}
		return x.Equal(*y)
	}
	return slices.EqualFunc(a, b, func(x, y document.Revocation) bool {
		return x.ID == y.ID && x.Predicate.Equal(&y.Predicate) && x.Reason == y.Reason && x.Time.Equal(y.Time) &&
			x.Version == y.Version && same(x.Restored, y.Restored) && same(x.Until, y.Until)
	})
}

// Refreshed returns a channel that is closed after the first Refresh.
func (m *Manager) Refreshed() <-chan struct{} { return m.refreshed }

// Current returns the version of the document whose roots and CRLs are published in full, or 0 while the last Refresh
// has left something to do. It waits for a Refresh that is running.
func (m *Manager) Current() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.published == nil || m.collector.dirty || m.numbers.waiting || !m.failing.IsZero() {
		return 0
	}
	return m.loaded.version
}
