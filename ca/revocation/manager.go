package revocation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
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

// Lists is a consistent snapshot of what verifiers need.
type Lists struct {
	Version uint64 // document version that the rest is derived from
	Bundle  *trust.Bundle
	CRLs    [][]byte // of every issuer; empty if one cannot have any
	Issuers [][]byte // certificates of the CRLs' issuers, with intermediates
	Leave   []string // IDs of issuers whose leaves must be replaced early
	// FullCRLs replace those of CRLs that lack entries because of MaxEntries. See trust.CRLs.WithFull.
	FullCRLs [][]byte
	// SmallCRLs is empty, or has a replacement for each of CRLs, for destinations that hold only 10,000 entries.
	SmallCRLs [][]byte
	// ShorterCRLs holds the forms of CRLs or PartialCRLs with at most 10,000 entries in all, and then those with at
	// most 1,000. It omits a CRL that loses no entry. See trust.CRLs.WithShorter.
	ShorterCRLs [2][][]byte
	// RootCRLs are those of the roots whose keys this CA has. They are not for proxies.
	RootCRLs [][]byte
	// PartialCRLs are those of the other issuers, if CRLs is empty because one has none. They are not for proxies.
	PartialCRLs [][]byte
	// Orphaned is set while a revoked certificate of a lost issuer is valid. Only proxies that have CRLs reject it.
	Orphaned bool
	// Revocations are those of the document.
	Revocations []document.Revocation
	// Closing has the sorted hex serials whose open connections must close: those revoked by serial, unless they were
	// superseded, and those renewed from them. It includes expired certificates, which a connection can outlive.
	Closing []string
}

// Manager applies revocations and maintains the CRLs.
type Manager struct {
	config    Config
	set       atomic.Pointer[Set]
	state     atomic.Pointer[State]
	refreshed chan struct{} // closed after the first Refresh
	once      sync.Once     // closes refreshed

	maxSmall, maxEntries, maxFull int // see smallEntries, MaxEntries and MaxFullEntries

	mu           notify.Mutex // guards all below; held while CRLs are made
	version      uint64       // of the last loaded document; 0 before the first
	predicates   *Predicates
	issuers      issuerSet
	found        map[string]Certificate // in this replica's log, by serial
	dropped      gaps                   // further matches in that log; see bound
	covered      coverage               // how far that log has been searched
	pruned       time.Time              // certificates that had left the CRLs by then were dropped from found
	dirty        bool                   // an input of the CRLs changed
	due          time.Time              // when to review the CRLs regardless
	listing      *listing               // what our CRLs list; nil before the first
	last         map[string]signed      // by keyOf
	roots        map[string]rootCRL     // by ID
	rootWait     time.Duration          // the constant rootWait, which tests shorten
	failing      time.Time              // since when Refresh fails; zero after a success
	missingSince time.Time              // since when an issuer lacks a required CRL; zero if none does
	published    *Lists
	off, stale   []string // State.Off and State.Stale

	ancestors    ancestors // the revoked serials and their renewals, as far as any replica has found them; immutable
	newAncestors bool      // ancestors has grown since the log was searched for renewals
	lastRenewal  time.Time // when ancestors last gained a renewal

	positions        logPositions
	positionsChanged bool // since they were saved

	replicaState
}

// State is a snapshot of revocation status.
type State struct {
	Revocations []document.Revocation
	Counts      []uint64  // certificates on CRLs, for each revocation
	MissingLogs []string  // which revoked certificates may be missing from the CRLs, and why
	Blocked     error     // why the document is not acknowledged to other replicas, apart from Err
	Off         []string  // why there are no CRLs; empty if there are
	Stale       []string  // issuers whose CRL cannot be updated, and what it lacks
	NextUpdate  time.Time // earliest nextUpdate of the CRLs
	Due         time.Time // the same, without the CRLs that expire with their issuer
	Err         error     // error of the last refresh
	Failing     time.Time // since when refreshes fail; zero after a success

	Entries, Limit    int // how many certificates the CRLs should list, and can list
	Shared, SharedMax int // bytes of revoked certificates in this replica's status record, and their limit
}

// New returns a Manager. The document's revocations are enforced at once; CRLs follow with Refresh or Run.
func New(c Config) *Manager {
	m := &Manager{
		config: c, refreshed: make(chan struct{}), found: map[string]Certificate{}, last: map[string]signed{},
		replicaState: replicaState{numbers: numbering{started: time.Now(), gather: gather}},

		rootWait: rootWait, maxSmall: smallEntries, maxEntries: MaxEntries, maxFull: MaxFullEntries,
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loadPositions()
	m.loadDocument(c.Authority.Document())
	m.describe(errors.New("the server has just started"))
	if c.Metrics != nil {
		m.register(c.Metrics)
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

// State returns the current status. It includes the document's newest revocations, even if Refresh has not processed
// them yet.
func (m *Manager) State() *State {
	s := m.state.Load()
	all := m.config.Authority.Document().Revocations(m.config.Domain)
	if sameRevocations(all, s.Revocations) {
		return s
	}
	counts := map[string]uint64{}
	for i, r := range s.Revocations {
		counts[r.ID] = s.Counts[i]
	}
	next := *s
	searched := true
	next.Revocations = all
	next.Counts = make([]uint64, len(all))
	for i, r := range all {
		n, ok := counts[r.ID]
		next.Counts[i] = n
		searched = searched && ok
	}
	if !searched {
		next.MissingLogs = append(slices.Clone(s.MissingLogs),
			"this replica is still searching its log for the newest revocations")
	}
	return &next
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

// stateOf returns the state that a document has under the configured name, or nil.
func (m *Manager) stateOf(doc *document.Document) *document.DomainState {
	return doc.Domains[m.config.Domain.String()]
}

// loadDocument loads a new version of the document, and discards the search results and caches that it invalidates.
// Caller holds mu.
func (m *Manager) loadDocument(doc *document.Document) {
	if m.version == doc.Version {
		return
	}
	// Issuers and replicas may have changed.
	m.version = doc.Version
	m.dirty = true
	m.peers.demands = nil
	logs := ""
	for _, l := range m.others(doc) {
		logs += fmt.Sprintln(l.ID, l.Replica)
	}
	if logs != m.logs {
		m.logs = logs
		m.all = nil
	}
	// CRLs that are dated before the last pruning list certificates that found no longer has.
	if state := m.stateOf(doc); state != nil && state.LastCRL().Time.Before(m.pruned) {
		m.forget()
	}
	before := m.issuers
	m.issuers = issuersOf(doc.Of(m.config.Domain), doc.Imported)
	if !m.issuers.equal(&before) {
		m.forget()
	}
	all := doc.Revocations(m.config.Domain)
	names := doc.Names(m.config.Domain)
	old := m.predicates
	// extends is set if revocations were only appended.
	extends := old != nil && old.Of(names) && len(all) >= len(old.All) && sameRevocations(all[:len(old.All)], old.All)
	if extends && len(all) == len(old.All) {
		return
	}
	// What was found stays valid, so a large revocation is not searched again for each later one. But a new revocation
	// can take over certificates from one by node or time, and those in dropped cannot be told apart.
	for h := range m.dropped {
		extends = extends && old.All[h.revocation].SPIFFEID != ""
	}
	m.predicates = NewPredicates(names, all)
	m.covered.current = false
	if !extends || !old.mayMatchFuture() {
		m.forget()
	}
	m.storeSet(false)
}

// forget discards all search results, so that the log is searched again from the start. Caller holds mu.
func (m *Manager) forget() {
	m.found = map[string]Certificate{}
	m.dropped = nil
	m.own.unshared = nil
	m.own.shared = nil
	m.all = nil
	m.covered = coverage{}
	m.pruned = time.Time{}
}

// storeSet publishes a new Set. resolved says that this replica's log has been searched for all revocations. Caller
// holds mu.
func (m *Manager) storeSet(resolved bool) {
	m.loadAncestors()
	s := &Set{version: m.version, serials: map[string]bool{}, behind: m.behind(), ancestors: m.ancestors}
	s.use(m.predicates)
	s.complete = s.complete || resolved
	for serial := range m.found {
		s.serials[serial] = true
	}
	for i := range m.peers.records {
		for _, r := range m.peers.records[i].Revoked {
			s.serials[r.Serial] = true
		}
	}
	if old := m.set.Load(); !s.complete && old != nil { // keep known serials until the search completes
		maps.Copy(s.serials, old.serials)
	}
	m.set.Store(s)
}

const (
	// tick is how often the log is searched for certificates that were being signed while they were revoked.
	tick = time.Second
	// maxTick is the longest delay between retries.
	maxTick = 30 * time.Second
	// reviewEvery is how often unchanged CRLs are reviewed, because entries and issuers expire and CRLs need renewal.
	reviewEvery = time.Minute
)

// Run keeps revocations and CRLs up to date until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	failure := task.Failure{
		Logger: m.config.Logger, Message: "revocations are not up to date; retrying", Severe: true,
		Recovered: "revocations are up to date again",
	}
	retry := backoff.Backoff{Initial: 2 * tick, Max: maxTick}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.config.Authority.Changed():
			m.retryAcknowledgment()
		case <-m.news():
		case <-timer.C:
		}
		err := m.Refresh(ctx)
		if ctx.Err() != nil {
			return nil
		}
		failure.Record(ctx, err)
		wait := tick
		if err != nil { // each attempt to sign may use a CRL number and writes log entries
			wait = retry.Next()
		} else {
			retry.Reset()
		}
		if m.isWaiting() {
			wait = gather / 10
		}
		timer.Reset(wait)
	}
}

// retryAcknowledgment makes the next Refresh repeat an acknowledgment that was blocked. A Refresh can see a document
// before its issuer is in use, whereas Changed is signaled afterwards.
func (m *Manager) retryAcknowledgment() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dirty = m.dirty || m.ack.blocked != nil
}

// news returns a channel that is closed when another replica's status record changes.
func (m *Manager) news() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers.changed
}

// isWaiting reports whether the next CRL number waits for other replicas to search their logs.
func (m *Manager) isWaiting() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.numbers.waiting
}

// isGathering reports whether another replica has yet to report its matches for the newest revocations.
func (m *Manager) isGathering() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.gathering(m.config.Authority.Document(), time.Now())
}

// Refresh updates the revoked set and the CRLs from the document, the log and the clock, and publishes any change. It
// is cheap if nothing changed.
func (m *Manager) Refresh(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.refresh(ctx)
	switch {
	case err == nil:
		m.failing = time.Time{}
	case m.failing.IsZero():
		m.failing = time.Now()
	}
	m.describe(err)
	m.once.Do(func() { close(m.refreshed) })
	return err
}

// refresh searches the log, shares the result, agrees on a CRL number, signs and publishes the CRLs, and acknowledges
// the document. Caller holds mu.
func (m *Manager) refresh(ctx context.Context) error {
	doc := m.config.Authority.Document()
	m.loadDocument(doc)
	m.loadStatus()
	m.refill(time.Now())
	if err := m.resolve(ctx); err != nil {
		return err
	}
	m.publishStatus(doc)
	now := time.Now()
	if !m.dirty && now.Before(m.due) {
		return nil // unchanged
	}
	signers, err := m.config.Authority.CRLs.Signers(ctx)
	if err != nil {
		return err
	}
	lifetime := crlLifetime
	for _, s := range signers {
		lifetime = max(lifetime, 2*s.MaxTTL) // so that half of a CRL's lifetime outlasts every leaf
	}
	m.recordRecertified(signers)
	// late collects the errors after which the previous CRLs stay in effect, so that publishing continues.
	late := m.syncListing(ctx, now, lifetime)
	if m.listing == nil {
		return late
	}
	crls, off, failed, err := m.crls(ctx, signers, now)
	if err != nil {
		return errors.Join(late, err)
	}
	bundle, err := doc.Bundle(m.config.Domain)
	if err != nil {
		return err
	}
	m.publish(&Lists{Version: doc.Version, Bundle: bundle, CRLs: crls, RootCRLs: m.rootCRLs(ctx, doc, signers, now),
		Leave: m.stateOf(doc).Hurried()}, signers, off)
	late = errors.Join(late, failed)
	m.dirty = m.version != doc.Version // syncListing has loaded a newer document, which is not published yet
	m.due = now.Add(reviewEvery)
	if late != nil || m.numbers.waiting {
		m.due = now
	}
	if late == nil && !m.numbers.waiting {
		m.acknowledge(ctx, doc)
	}
	return late
}

// publish passes on the lists if they changed. Caller holds mu.
func (m *Manager) publish(next *Lists, signers []authority.CRLSigner, off []string) {
	if len(off) > 0 && !slices.Equal(off, m.off) {
		m.config.Logger.Warn("there are no CRLs", "reason", off)
	}
	m.off = off
	next.Revocations = m.predicates.All
	next.Closing = m.closing()
	next.Orphaned = len(m.orphans(signers, time.Now())) > 0
	for _, key := range slices.Sorted(maps.Keys(m.last)) {
		next.addForms(m.last[key])
	}
	if len(m.last) > 0 {
		next.Issuers = certificatesOf(signers)
	}
	if !next.same(m.published) {
		m.published = next
		m.config.Publish(next)
	}
}

// addForms adds the other sizes of one issuer's CRL to FullCRLs, SmallCRLs and ShorterCRLs. If CRLs is empty, it adds
// the CRL to PartialCRLs. l.CRLs must already be set.
func (l *Lists) addForms(x signed) {
	if len(l.CRLs) == 0 {
		l.PartialCRLs = append(l.PartialCRLs, x.der)
	} else if x.full != nil {
		l.FullCRLs = append(l.FullCRLs, x.full)
	}
	for step, der := range [][]byte{x.small, x.tiny} {
		if der != nil {
			l.ShorterCRLs[step] = append(l.ShorterCRLs[step], der)
		}
	}
	if x.small != nil && len(l.CRLs) > 0 {
		if l.SmallCRLs == nil {
			l.SmallCRLs = slices.Clone(l.CRLs)
		}
		i := slices.IndexFunc(l.CRLs, func(der []byte) bool { return bytes.Equal(der, x.der) })
		l.SmallCRLs[i] = x.small
	}
}

// certificatesOf returns the distinct certificates in the signers' chains.
func certificatesOf(signers []authority.CRLSigner) (all [][]byte) {
	seen := map[string]bool{}
	for _, s := range signers {
		for _, x := range s.Chain {
			if !seen[string(x.Raw)] {
				seen[string(x.Raw)] = true
				all = append(all, x.Raw)
			}
		}
	}
	return all
}

// same reports whether publishing l after o, which may be nil, would change nothing.
func (l *Lists) same(o *Lists) bool {
	equal := func(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }
	return o != nil && l.Bundle.SameRoots(o.Bundle) && l.Bundle.Generation() == o.Bundle.Generation() &&
		equal(l.CRLs, o.CRLs) && equal(l.FullCRLs, o.FullCRLs) && equal(l.RootCRLs, o.RootCRLs) &&
		l.Orphaned == o.Orphaned && sameRevocations(l.Revocations, o.Revocations) &&
		slices.Equal(l.Closing, o.Closing) &&
		equal(l.PartialCRLs, o.PartialCRLs) && equal(l.Issuers, o.Issuers) && slices.Equal(l.Leave, o.Leave)
}

// describe updates State. Caller holds mu.
func (m *Manager) describe(err error) {
	s := &State{
		Revocations: m.predicates.All, Counts: make([]uint64, len(m.predicates.All)), Off: m.off, Stale: m.stale,
		Blocked: m.ack.blocked, Err: err, Failing: m.failing,
	}
	now := time.Now()
	doc := m.config.Authority.Document()
	for _, c := range m.union(doc) {
		if now.Before(c.NotAfter) {
			s.Counts[c.Revocation]++
		}
		if !c.gone(now) {
			s.Entries++
		}
	}
	s.Limit = m.maxFull
	if m.own.shared != nil {
		s.Shared = m.own.shared.Bytes
		s.SharedMax = m.config.StatusRecords.Limit()
		if m.own.full {
			s.Shared = s.SharedMax
		}
	}
	for _, l := range m.last {
		if s.NextUpdate.IsZero() || l.nextUpdate.Before(s.NextUpdate) {
			s.NextUpdate = l.nextUpdate
		}
		if !l.final && (s.Due.IsZero() || l.nextUpdate.Before(s.Due)) {
			s.Due = l.nextUpdate
		}
	}
	if m.stateOf(doc) != nil {
		s.MissingLogs = append(m.missingLogs(doc), m.unlisted(doc)...)
	}
	m.state.Store(s)
}
