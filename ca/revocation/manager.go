package revocation

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Manager.
type Config struct {
	Domain    trust.Domain
	Authority *authority.Keeper
	Issuance  *issuelog.Log // nil without one
	Board     *board.Board  // replica status store; nil for a single server
	Logger    *slog.Logger
	Metrics   prometheus.Registerer
	Publish   func(*Lists) // called serially with each new state; should not block
	// Acknowledge records in this replica's status record that it uses a document, along with any related evidence. If
	// it is nil, only the version is recorded.
	Acknowledge func(context.Context, *authority.Document) error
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
	// RootCRLs are those of the roots whose keys this CA has. They are not for proxies.
	RootCRLs [][]byte
}

// Manager applies revocations and maintains the CRLs.
type Manager struct {
	config Config
	set    atomic.Pointer[Set]
	state  atomic.Pointer[State]
	looked chan struct{} // closed after the first Refresh
	once   sync.Once     // of looked

	mu         notify.Mutex // guards all below; held while CRLs are made
	version    uint64       // of the last loaded document; 0 before the first
	raw        []byte       // its revocations
	predicates *Predicates
	found      map[string]Certificate // in this replica's log, by serial
	resolved   bool                   // the log was read for these predicates,
	upTo       int64                  // up to this index
	pruned     time.Time              // certificates that had left the CRLs by then were dropped from found
	dirty      bool                   // an input of the CRLs changed
	due        time.Time              // when to review the CRLs regardless
	at         *listing               // what our CRLs list; nil before the first
	last       map[string]signed      // by keyOf
	roots      map[string]rootCRL     // by ID
	rootWait   time.Duration          // see the constant
	failing    time.Time              // see State
	without    time.Time              // since when an issuer lacks a required CRL; zero if none does
	published  *Lists
	off, stale []string // see State

	// State for multiple replicas; see replicas.go.
	started       time.Time
	gather        time.Duration          // see the constant
	changed       <-chan struct{}        // the board's channel when notes was last loaded
	notes         []board.Note           // status records of other replicas
	shared        *board.Shared          // entries of this replica's status record; nil to rebuild from found
	packs         bool                   // whether shared was allowed to be packed
	omitted       int                    // how much of found does not fit into it
	all           map[string]Certificate // see union; nil to rebuild
	unions        uint64                 // counts how often all was built
	logs          string                 // the document's logs, as far as all depends on them
	listed        uint64                 // version of the document whose replicas the board knows
	differs       time.Time              // since when the CRLs are out of date; zero if they are current
	waiting       bool                   // for other replicas to search their logs
	corrected     time.Time              // when a future-dated CRL number was last replaced
	took          time.Time              // when this replica last allocated a CRL number
	acknowledged  uint64                 // version of the document
	blocked       error                  // why the document cannot be acknowledged
	blockedLogged bool                   // whether that was logged
}

// State is a snapshot of revocation status.
type State struct {
	Revocations []authority.Revocation
	Counts      []uint64  // certificates on CRLs, for each revocation
	MissingLogs []string  // logs whose revoked certificates may be missing from the CRLs
	Blocked     error     // why the document is not acknowledged to other replicas, apart from Err
	Off         []string  // why there are no CRLs; empty if there are
	Stale       []string  // issuers whose CRL cannot be updated, and what it lacks
	Ends        time.Time // earliest nextUpdate of the CRLs
	Due         time.Time // the same, of those that their issuer outlives and that must therefore be renewed
	Err         error     // error of the last refresh
	Failing     time.Time // since when refreshes fail; zero after a success

	Entries, Limit    int // how many certificates the CRLs should list, and can list
	Shared, SharedMax int // bytes of revoked certificates in this replica's status record, and their limit
}

// New returns a Manager. The document's revocations are enforced at once; CRLs follow with Refresh or Run.
func New(c Config) *Manager {
	m := &Manager{
		config: c, looked: make(chan struct{}), found: map[string]Certificate{}, last: map[string]signed{},
		started: time.Now(), gather: gather, rootWait: rootWait,
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loadDocument(c.Authority.Document())
	m.describe(errors.New("the server has just started"))
	if c.Metrics != nil {
		m.register(c.Metrics)
	}
	return m
}

// Set returns what is revoked now.
func (m *Manager) Set() *Set { return m.set.Load() }

// State returns the current status.
func (m *Manager) State() *State { return m.state.Load() }

// Looked returns a channel that is closed after the first Refresh.
func (m *Manager) Looked() <-chan struct{} { return m.looked }

// loadDocument loads the document's revocations. Caller holds mu.
func (m *Manager) loadDocument(doc *authority.Document) {
	if m.version == doc.Version {
		return
	}
	// issuers and replicas may have changed
	m.version, m.dirty = doc.Version, true
	logs := ""
	for _, l := range m.others(doc) {
		logs += fmt.Sprintln(l.ID, l.Replica)
	}
	if logs != m.logs {
		m.logs, m.all = logs, nil
	}
	// these CRLs list certificates that were pruned
	if state := doc.Domains[m.config.Domain.String()]; state != nil && state.LastCRL().Time.Before(m.pruned) {
		m.forget()
	}
	all, names := doc.Revocations(m.config.Domain), doc.Names(m.config.Domain)
	raw, err := json.Marshal(all)
	if err != nil { // it came from JSON
		m.config.Logger.Error("failed to encode revocations", "reason", err.Error())
	}
	if m.predicates != nil && bytes.Equal(raw, m.raw) && m.predicates.Of(names) {
		return
	}
	m.raw, m.predicates = raw, NewPredicates(names, all)
	m.forget()
	m.storeSet(false)
}

// forget forces a new search of the log. Caller holds mu.
func (m *Manager) forget() {
	m.found, m.shared, m.all, m.resolved, m.upTo, m.pruned = map[string]Certificate{}, nil, nil, false, 0, time.Time{}
}

// storeSet makes a new Set. Caller holds mu.
func (m *Manager) storeSet(resolved bool) {
	s := NewSet(nil, nil, resolved || !m.predicates.NeedLog())
	for _, r := range m.predicates.All {
		if r.SPIFFEID != "" && r.Restored == nil {
			s.identities[document.IdentityPath(r.SPIFFEID)] = true
		}
		if r.Serial != "" {
			s.serials[r.Serial] = true
		}
	}
	for serial := range m.found {
		s.serials[serial] = true
	}
	for i := range m.notes {
		for _, r := range m.notes[i].Revoked {
			s.serials[r.Serial] = true
		}
	}
	s.behind, s.predicates = m.behind(), m.predicates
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
	failing, retry := false, backoff.Backoff{Initial: 2 * tick, Max: maxTick}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.config.Authority.Changed():
		case <-m.news():
		case <-timer.C:
		}
		err := m.Refresh(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !failing:
			m.config.Logger.Error("revocations are not up to date; retrying", "reason", err.Error())
		case err == nil && failing:
			m.config.Logger.Info("revocations are up to date again")
		}
		wait := tick
		if failing = err != nil; failing { // each attempt to sign may use a CRL number and writes log entries
			wait = retry.Next()
		} else {
			retry.Reset()
		}
		if m.isWaiting() {
			timer.Reset(gather / 10)
		} else {
			timer.Reset(wait)
		}
	}
}

// news returns a channel that is closed when another replica's status record changes.
func (m *Manager) news() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

func (m *Manager) isWaiting() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.waiting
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
	m.once.Do(func() { close(m.looked) })
	return err
}

func (m *Manager) refresh(ctx context.Context) error {
	doc := m.config.Authority.Document()
	m.loadDocument(doc)
	m.loadStatus()
	if err := m.resolve(ctx); err != nil {
		return err
	}
	m.publishStatus(doc)
	now := time.Now()
	if !m.dirty && now.Before(m.due) {
		return nil // unchanged
	}
	signers, err := m.config.Authority.CRLSigners(ctx)
	if err != nil {
		return err
	}
	life := crlLifetime
	for _, s := range signers {
		life = max(life, 2*s.MaxTTL) // so that half of a CRL's lifetime outlasts every leaf
	}
	late := m.syncListing(ctx, now, life)
	if m.at == nil {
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
		Leave: doc.Domains[m.config.Domain.String()].Hurried()}, signers, off)
	late = errors.Join(late, failed)
	m.dirty = m.version != doc.Version // syncListing has loaded a newer document, which is not published yet
	if m.due = now.Add(reviewEvery); late != nil || m.waiting {
		m.due = now
	}
	if late == nil {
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
	if len(next.CRLs) > 0 {
		for _, key := range slices.Sorted(maps.Keys(m.last)) {
			if full := m.last[key].full; full != nil {
				next.FullCRLs = append(next.FullCRLs, full)
			}
		}
		seen := map[string]bool{}
		for _, s := range signers {
			for _, x := range s.Chain {
				if !seen[string(x.Raw)] {
					seen[string(x.Raw)] = true
					next.Issuers = append(next.Issuers, x.Raw)
				}
			}
		}
	}
	if !next.same(m.published) {
		m.published = next
		m.config.Publish(next)
	}
}

func (l *Lists) same(o *Lists) bool {
	equal := func(a, b [][]byte) bool {
		return slices.EqualFunc(a, b, func(x, y []byte) bool { return string(x) == string(y) })
	}
	return o != nil && l.Bundle.SameRoots(o.Bundle) && l.Bundle.Generation() == o.Bundle.Generation() &&
		equal(l.CRLs, o.CRLs) && equal(l.FullCRLs, o.FullCRLs) && equal(l.RootCRLs, o.RootCRLs) &&
		equal(l.Issuers, o.Issuers) && slices.Equal(l.Leave, o.Leave)
}

// resolve searches new log entries for revoked certificates. Caller holds mu.
func (m *Manager) resolve(ctx context.Context) error {
	log := m.config.Issuance
	if m.resolved && (!m.predicates.NeedLog() || log == nil || log.Size() == m.upTo) {
		return nil
	}
	known := len(m.found)
	since := time.Now()
	if state := m.config.Authority.Document().Domains[m.config.Domain.String()]; state != nil &&
		state.LastCRL().Content != "" {
		if at := state.LastCRL().Time; at.Before(since) { // the latest CRLs still list what expired since
			since = at
		}
	}
	end, err := m.scan(ctx, m.predicates, m.upTo, since, func(c Certificate) error {
		m.found[c.Serial] = c.brief()
		return nil
	})
	if err != nil {
		return err
	}
	if !m.resolved || len(m.found) != known {
		m.dirty, m.shared, m.all = true, nil, nil
		m.storeSet(true)
	}
	m.resolved, m.upTo = true, end
	return nil
}

// describe updates State. Caller holds mu.
func (m *Manager) describe(err error) {
	s := &State{
		Revocations: m.predicates.All, Counts: make([]uint64, len(m.predicates.All)), Off: m.off, Stale: m.stale,
		Blocked: m.blocked, Err: err, Failing: m.failing,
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
	if s.Limit = m.limit(doc); m.shared != nil {
		s.Shared, s.SharedMax = m.shared.Bytes, m.config.Board.Room()
		if m.omitted > 0 {
			s.Shared = s.SharedMax
		}
	}
	for _, l := range m.last {
		if s.Ends.IsZero() || l.ends.Before(s.Ends) {
			s.Ends = l.ends
		}
		if !l.final && (s.Due.IsZero() || l.ends.Before(s.Due)) {
			s.Due = l.ends
		}
	}
	if doc.Domains[m.config.Domain.String()] != nil {
		s.MissingLogs = m.missingLogs(doc)
	}
	m.state.Store(s)
}

// Result describes the effect of a revocation.
type Result struct {
	Certificates []Certificate // at most 1,000
	Count        uint64
	Revocation   string   // its ID; empty after a dry run
	Delayed      error    // a failure after it was stored, which is retried
	Unseen       []string // logs of other replicas, which a dry run does not see
}

// maxListed bounds what a Result lists.
const maxListed = 1000

// Revoke stores and applies a revocation. With dryRun it only reports the matching certificates.
func (m *Manager) Revoke(ctx context.Context, r authority.Revocation, dryRun bool) (*Result, error) {
	if err := r.Check(m.config.Authority.Document().Names(m.config.Domain), r.Time); err != nil {
		return nil, err
	}
	if r.Serial == "" && m.config.Issuance == nil {
		return nil, errNoLog
	}
	found, err := m.preview(ctx, r)
	if err != nil {
		return nil, err
	}
	result := &Result{Count: uint64(len(found.all)), Certificates: found.all[:min(len(found.all), maxListed)]}
	if dryRun {
		if r.Serial == "" || result.Count == 0 {
			result.Unseen = m.unseen()
		}
		return result, nil
	}
	switch {
	case r.Serial != "":
		r.Until = &found.ends
	case r.SPIFFEID == "":
		until := r.Time.Add(ca.LeafTTLLimit)
		r.Until = &until
	}
	if result.Revocation, err = m.store(ctx, r, found); err != nil {
		return nil, err
	}
	result.Delayed = m.settle(ctx)
	m.count(result)
	return result, nil
}

// settle calls Refresh until the live replicas have reported their matches, or the wait times out.
func (m *Manager) settle(ctx context.Context) error {
	for end := time.Now().Add(m.gather); ; {
		changed := m.news()
		err := m.Refresh(ctx)
		if more := m.isWaiting() || m.isGathering() && time.Now().Before(end); err != nil || !more {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-time.After(gather / 10):
		}
	}
}

// count adds the matches that other replicas found.
func (m *Manager) count(r *Result) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, ok := m.predicates.ByID[r.Revocation]
	if !ok {
		return
	}
	own := map[string]bool{}
	for _, c := range r.Certificates {
		own[c.Serial] = true
	}
	now := time.Now()
	var count uint64
	for _, c := range m.union(m.config.Authority.Document()) {
		if c.Revocation != i || !now.Before(c.NotAfter) || c.Issuer == "" {
			continue
		}
		count++
		if !own[c.Serial] && len(r.Certificates) < maxListed {
			c.SPIFFEID = m.predicates.All[i].SPIFFEID
			r.Certificates = append(r.Certificates, c)
		}
	}
	r.Count = max(r.Count, count)
}

// store stores a revocation and adopts its matches. It holds mu so that Run does not search the log again in between,
// which would pause renewal by certificate.
func (m *Manager) store(ctx context.Context, r authority.Revocation, found *preview) (id string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if left := m.left(time.Now()); len(found.all)+len(found.ended) > left { // a concurrent revocation used the space
		return "", m.tooMany(left)
	}
	stored, err := m.config.Authority.Revoke(ctx, r)
	if err != nil {
		return "", err
	}
	m.adopt(stored, found)
	return stored.ID, nil
}

// preview holds the current matches of a revocation.
type preview struct {
	all   []Certificate
	ended []Certificate // expired, but still accepted by slow clocks
	upTo  int64         // index in the log up to which it is complete
	ends  time.Time     // the latest expiry
}

// preview finds the certificates that a revocation matches now.
func (m *Manager) preview(ctx context.Context, r authority.Revocation) (*preview, error) {
	if m.config.Issuance != nil { // include entries that are still in the journal
		if err := m.config.Issuance.Sequence(); err != nil {
			return nil, fmt.Errorf("finding revoked certificates: %w", err)
		}
	}
	now := time.Now()
	room, err := m.room(ctx, now)
	if err != nil {
		return nil, err
	}
	out := new(preview)
	out.upTo, err = m.scan(ctx, NewPredicates(m.config.Authority.Document().Names(m.config.Domain),
		[]authority.Revocation{r}), 0, now, func(c Certificate) error {
		switch {
		case c.SPIFFEID != "" && document.IdentityPath(c.SPIFFEID) == c.SPIFFEID: // a trust domain alone
			return fmt.Errorf(
				"serial %s belongs to a signing certificate, which cannot be revoked by serial: rotate the issuer "+
					"instead", c.Serial)
		case !now.Before(c.NotAfter):
			out.ended = append(out.ended, c)
			return nil
		case len(out.all)+len(out.ended) >= room:
			m.mu.Lock()
			defer m.mu.Unlock()
			return m.tooMany(room)
		case len(out.all) >= maxListed:
			c = c.brief()
		}
		out.all = append(out.all, c)
		if c.NotAfter.After(out.ends) {
			out.ends = c.NotAfter
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	// it may have been signed without being logged: list it until all issuers expire
	if r.Serial != "" && len(out.all) == 0 {
		signers, err := m.config.Authority.CRLSigners(ctx)
		if err != nil {
			return nil, err
		}
		for _, s := range signers {
			if s.NotAfter.After(out.ends) {
				out.ends = s.NotAfter
			}
		}
	}
	return out, nil
}

// room brings the search up to date, and returns how many more certificates fit on the CRLs.
func (m *Manager) room(ctx context.Context, now time.Time) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loadDocument(m.config.Authority.Document())
	m.loadStatus()
	if err := m.resolve(ctx); err != nil {
		return 0, err
	}
	return m.left(now), nil
}

// left returns how many more certificates fit on the CRLs. Caller holds mu.
func (m *Manager) left(now time.Time) int {
	left := m.limit(m.config.Authority.Document())
	for _, c := range m.union(m.config.Authority.Document()) {
		if !c.gone(now) {
			left--
		}
	}
	return left
}

// tooMany explains that a revocation exceeds the room on the CRLs. Caller holds mu.
func (m *Manager) tooMany(room int) error {
	doc := m.config.Authority.Document()
	return fmt.Errorf(
		"more than %d certificates would be added to the CRLs, which have %d; the limit is %d%s. Narrow the "+
			"revocation with --node or an earlier time",
		max(room, 0), m.limit(doc)-room, m.limit(doc), m.untilUpgraded(doc))
}

// adopt reuses a preview's matches to avoid a second search of the log. If anything else has changed, it leaves the
// search to Refresh. Caller holds mu.
func (m *Manager) adopt(stored authority.Revocation, p *preview) {
	doc := m.config.Authority.Document()
	all := doc.Revocations(m.config.Domain)
	last := len(all) - 1
	if !m.resolved || last < 0 || all[last].ID != stored.ID {
		return
	}
	before, err := json.Marshal(all[:last])
	if err != nil || !bytes.Equal(before, m.raw) && last > 0 || last == 0 && len(m.predicates.All) > 0 {
		return
	}
	if m.predicates.NeedLog() {
		p.upTo = min(p.upTo, m.upTo)
	}
	found, pruned := m.found, m.pruned
	if doc.State(m.config.Domain).LastCRL().Time.Before(pruned) { // see loadDocument
		return
	}
	m.loadDocument(doc)
	for _, c := range slices.Concat(p.all, p.ended) {
		c.Revocation = last
		if _, known := found[c.Serial]; !known {
			found[c.Serial] = c.brief()
		}
	}
	m.found, m.pruned, m.resolved, m.upTo = found, pruned, true, p.upTo
	m.storeSet(true)
}

// Restore lets an identity get certificates again.
func (m *Manager) Restore(ctx context.Context, actor string, id trust.ID) error {
	if err := m.config.Authority.Restore(ctx, actor, id, time.Now()); err != nil {
		return err
	}
	// No CRL depends on it, and a failure is retried.
	if err := m.Refresh(ctx); err != nil && !errors.Is(err, context.Canceled) {
		m.config.Logger.Error("revocations are not up to date; retrying", "reason", err.Error())
	}
	return nil
}
