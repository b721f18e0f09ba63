package revocation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// Each replica searches its own log for revoked certificates, shares them in its status record, and signs identical
// CRLs on its own.
//
// The document defines each CRL number by a time and a hash of the entries (document.CRL). A replica whose entries
// match signs that number, also after a restart, without a write. One whose entries differ writes its status record,
// reads all others, and then allocates the next number by compare-and-swap. Any replica that sees a number can
// therefore read everything that its allocator knew, so replicas never take numbers from each other in a loop.
//
// Without the store no number can be allocated. The last CRLs stay in effect, with at least half of their lifetime
// left.

const (
	// gather is how long to wait for other replicas to search their logs, so that a revocation needs only one CRL
	// number.
	gather = 2 * time.Second
	// liveWindow is how recently a replica must have been seen to be waited for.
	liveWindow = 5 * statusrecord.HeartbeatInterval / 2
	// maxAttempts limits the attempts to allocate a number while other replicas change the document.
	maxAttempts = 10
	// maxSkew is the tolerated clock skew between replicas. Within it, the times of CRL numbers never decrease.
	maxSkew = 10 * time.Minute
	// correctEvery limits how often a number is allocated to replace one that is dated more than maxSkew ahead.
	correctEvery = time.Minute
)

// loadStatus loads the status records of other replicas. Caller holds mu.
func (m *Manager) loadStatus() {
	if b := m.config.StatusRecords; b != nil && m.peers.load(b) {
		m.all = nil
		m.peers.demands = nil
		m.dirty = true
		m.storeSet(m.covered.current)
	}
}

// others returns the document's entries of all other replicas. Callers must not change them.
func (m *Manager) others(doc *document.Document) []*document.LogState {
	var out []*document.LogState
	own := m.config.Authority.LogID()
	for i := range doc.Logs {
		if doc.Logs[i].ID != own {
			out = append(out, &doc.Logs[i])
		}
	}
	return out
}

// publishStatus puts the search results into this replica's status record. Caller holds mu.
func (m *Manager) publishStatus(doc *document.Document) {
	b := m.config.StatusRecords
	if b == nil {
		return
	}
	shared := m.sharedRevoked(doc)
	b.Own(func(n *statusrecord.Record) {
		n.LogID = m.config.Authority.LogID()
		n.Share(*shared)
		if m.covered.current {
			n.Resolved = doc.Version
		}
		if m.config.Issuance != nil {
			n.Checkpoint = m.config.Issuance.Checkpoint()
		}
	})
	if m.peers.listed != doc.Version {
		m.peers.listed = doc.Version
		names := map[string]bool{}
		for _, l := range doc.Logs {
			names[l.Replica] = true
			names[statusrecord.HeirName(l.Replica, l.ID)] = true
		}
		b.Keep(func(note string) bool { return names[note] })
	}
}

// union returns, by serial, the revoked certificates that any listed replica has found, plus revoked serials that are
// in no log. All replicas compute the same result. Caller holds mu.
func (m *Manager) union(doc *document.Document) map[string]Certificate {
	if m.all != nil {
		return m.all
	}
	all := map[string]Certificate{}
	add := func(c Certificate) {
		if have, ok := all[c.Serial]; !ok || before(&c, &have) {
			all[c.Serial] = c
		}
	}
	addAll := func(revoked []statusrecord.Revoked) {
		for _, r := range revoked {
			if i, ok := m.predicates.ByID[r.Revocation]; ok { // otherwise it is from another document version
				add(Certificate{Serial: r.Serial, Issuer: r.Issuer, NotAfter: r.NotAfter, Revocation: i})
			}
		}
	}
	if m.config.StatusRecords == nil {
		for _, c := range m.found {
			add(c)
		}
	} else {
		addAll(m.sharedRevoked(doc).Revoked)
		for _, l := range m.others(doc) {
			if n := m.peers.statusOf(l); n != nil {
				addAll(n.Revoked)
			}
		}
	}
	for serial, i := range m.predicates.Serials {
		// A revoked serial that is in no log is listed too, because it may have been signed without being logged.
		if _, ok := all[serial]; !ok && m.predicates.All[i].Until != nil {
			all[serial] = Certificate{Serial: serial, NotAfter: *m.predicates.All[i].Until, Revocation: i}
		}
	}
	m.all = all
	m.unions++
	return all
}

// before reports whether a takes precedence over b, if both report one serial. The earlier revocation wins, then the
// higher issuer ID (so any known one), and then the later expiry. Every replica must choose alike.
func before(a, b *Certificate) bool {
	return cmp.Or(cmp.Compare(a.Revocation, b.Revocation), -strings.Compare(a.Issuer, b.Issuer),
		-a.NotAfter.Compare(b.NotAfter)) < 0
}

// syncListing sets m.listing to the document's latest CRL number, and first allocates a new one if the content is out
// of date. After an error the previous listing stays in effect. Caller holds mu.
func (m *Manager) syncListing(ctx context.Context, now time.Time, lifetime time.Duration) error {
	m.numbers.waiting = false
	for range maxAttempts {
		doc := m.config.Authority.Document()
		m.loadDocument(doc)
		if err := m.resolve(ctx); err != nil {
			return err
		}
		m.publishStatus(doc)
		m.loadStatus()
		last := m.stateOf(doc).LastCRL()
		ahead := m.isAhead(last, now)
		if ahead && now.Sub(m.numbers.corrected) < correctEvery {
			return fmt.Errorf(
				"CRL number %d is dated %s: the clock of the replica that allocated it is ahead, or this replica's is "+
					"behind. The previous CRLs stay in effect", last.Number,
				last.Time.Format(time.RFC3339))
		}
		// current reports whether the latest number can stay, and adopts it if this replica can reproduce its content.
		current := func() bool {
			return !ahead && m.adoptListing(doc, last) && !due(last, now, lifetime) && !m.listing.refillable(now) &&
				!m.listing.misdates(now) && last.Number != m.numbers.cutShort
		}
		if current() {
			return nil
		}
		if err := m.prepareAllocation(ctx, doc, last, now); err != nil || m.numbers.waiting {
			return err
		}
		if current() { // with the status records just read
			return nil
		}
		next := document.CRL{Time: now.UTC().Truncate(time.Second)}
		if !ahead && last.Time.After(next.Time) && last.Time.Before(next.Time.Add(maxSkew)) {
			next.Time = last.Time
		}
		next.Until = next.Time.Add(lifetime)
		next.Content = m.listingOf(doc, next).sum
		if err := m.config.Authority.CRLs.TakeNumber(ctx, doc, next); errors.Is(err, authority.ErrMoved) {
			continue
		} else if err != nil {
			return fmt.Errorf("allocating a CRL number: %w", err)
		}
		if ahead {
			m.numbers.corrected = now
			m.config.Logger.Error("the last CRL number was allocated with a clock that is ahead; allocated a new one",
				"number", last.Number, "time", last.Time)
		}
	}
	return errors.New("allocating a CRL number: the authority document keeps changing")
}

// isAhead reports whether a CRL number's date is too far in the future to keep. That is more than maxSkew ahead. If a
// revocation is dated in the future too, any future date is too far, because no CRL may have an entry with a future
// date.
func (m *Manager) isAhead(last document.CRL, now time.Time) bool {
	inFuture := func(r document.Revocation) bool { return clock.Future(r.Time, now) }
	unsignable := clock.Future(last.Time, now) && slices.ContainsFunc(m.predicates.All, inFuture)
	return last.Content != "" && (unsignable || last.Time.After(now.Add(maxSkew)))
}

// adoptListing adopts the latest CRL number if this replica can reproduce its content, and reports whether it did.
func (m *Manager) adoptListing(doc *document.Document, last document.CRL) bool {
	if last.Content == "" {
		return false
	}
	l := m.listing
	if l == nil || m.all == nil || l.union != m.unions || l.Number != last.Number || l.sum != last.Content {
		l = m.listingOf(doc, last)
	}
	if l.sum != last.Content {
		return false
	}
	if m.listing == nil || m.listing.Number != last.Number || m.listing.sum != l.sum {
		m.prune(last.Time)
	}
	m.listing = l
	m.numbers.differs = time.Time{}
	return true
}

// prune forgets certificates that have left the CRLs. It keeps those revoked by serial, which would otherwise count as
// missing from all logs, and their renewals, which may have valid renewals or open connections.
func (m *Manager) prune(at time.Time) {
	renewed := m.renewalsSince(at)
	for serial, c := range m.found {
		_, named := m.predicates.Serials[serial]
		needed := m.predicates.coversRenewals(c.Revocation) && c.NotAfter.After(renewed)
		if !named && !needed && c.gone(at) {
			delete(m.found, serial)
			m.own.shared = nil
			m.all = nil
		}
	}
	m.pruned = at
}

// due reports whether unchanged CRLs must be signed again: at half of their lifetime, or if it is too short for the
// current leaf lifetimes.
func due(last document.CRL, now time.Time, lifetime time.Duration) bool {
	validity := last.Until.Sub(last.Time)
	return !now.Before(last.Time.Add(validity/2)) || validity < lifetime
}

// prepareAllocation runs before a CRL number is allocated. It gives other replicas time to report, writes this
// replica's status record, and reads theirs. It sets waiting if it is too early. Caller holds mu.
func (m *Manager) prepareAllocation(
	ctx context.Context, doc *document.Document, last document.CRL, now time.Time,
) error {
	b := m.config.StatusRecords
	if b == nil {
		return nil
	}
	if m.numbers.differs.IsZero() {
		m.numbers.differs = now
	}
	if now.Sub(m.numbers.differs) < m.numbers.gather && m.gathering(doc, now) {
		m.numbers.waiting = true
		return nil
	}
	if err := b.Write(ctx); err != nil {
		return fmt.Errorf("sharing revoked certificates with other replicas: %w", err)
	}
	if err := b.Read(ctx); err != nil {
		return fmt.Errorf("reading the revoked certificates of other replicas: %w", err)
	}
	m.loadStatus()
	if m.listing != nil || last.Content == "" {
		return nil
	}
	for _, l := range m.others(doc) { // after a start, a new number would drop the entries of unread records
		until := m.numbers.started.Add(recordWait(doc, l))
		awaited := l.Key != "" && m.peers.statusOf(l) == nil && now.Before(until)
		if awaited && m.listingOf(doc, last).sum != last.Content {
			return fmt.Errorf(
				"CRL number %d lists certificates known only to replica %s, which has no status record; waiting for "+
					"it until %s", last.Number, nameOf(l), text.Time(until))
		}
	}
	return nil
}

// recordWait returns how long a server that has just started waits for a replica's missing status record. The record of
// a dead replica returns only if another server restores it, which a running server does at its next read.
func recordWait(doc *document.Document, l *document.LogState) time.Duration {
	switch {
	case l.DeclaredDead == nil:
		return missingCRLTimeout
	case len(doc.Live()) > 1:
		return statusrecord.HeartbeatInterval / 2
	}
	return 0
}

// gathering reports whether a live replica has yet to report its matches for the newest revocations.
func (m *Manager) gathering(doc *document.Document, now time.Time) bool {
	need := m.stateOf(doc).Revocations.NeedsResolved()
	for _, l := range m.others(doc) {
		n := m.peers.statusOf(l)
		if n != nil && l.DeclaredDead == nil && n.Resolved < need && now.Sub(n.Seen) < liveWindow {
			return true
		}
	}
	return false
}

// behind returns the IDs of the logs whose revoked serials this replica does not all know.
func (m *Manager) behind() map[uint32]bool {
	out := map[uint32]bool{}
	if len(m.dropped) > 0 || m.config.Issuance == nil {
		out[m.config.Authority.LogID()] = true
	}
	doc := m.config.Authority.Document()
	state := m.stateOf(doc)
	if state == nil {
		return out
	}
	for _, l := range m.others(doc) {
		if n := m.peers.statusOf(l); n == nil || n.Resolved < state.Revocations.NeedsResolved() || n.Omitted > 0 {
			out[l.ID] = true
		}
	}
	return out
}

func nameOf(l *document.LogState) string {
	if l.Replica == "" {
		return fmt.Sprintf("with log ID %d", l.ID)
	}
	return l.Replica
}

// missingLogs describes the logs whose revoked certificates may be missing from the CRLs. Caller holds mu.
func (m *Manager) missingLogs(doc *document.Document) (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	need := max(m.stateOf(doc).Revocations.NeedsResolved(), 1)
	var rejections map[string]string
	if m.config.StatusRecords != nil {
		rejections = m.config.StatusRecords.Rejections()
	}
	for _, l := range m.others(doc) {
		n := m.peers.statusOf(l)
		why := ""
		if t := rejections[l.Replica]; t != "" {
			why = ": its status record was rejected because " + t
		}
		until, valid := m.mayBeValid(doc, l)
		switch why += until; {
		case !valid:
		case l.Key == "":
			add("the replica %s has no issuance log%s", nameOf(l), until)
		case n == nil:
			add("log %s of replica %s is not reachable from this server, and the replica has no status record%s",
				l.Key, nameOf(l), why)
		case n.Resolved < need:
			add("log %s of replica %s, last seen at %s, was not searched for the newest revocations%s",
				l.Key, nameOf(l), text.Time(n.Seen), why)
		}
	}
	if m.config.Issuance == nil && m.predicates.NeedLog() {
		add("this replica has no issuance log, so the certificates that it issued to a revoked identity are on no " +
			"CRL; revoke them by the serials in its audit log")
	}
	return out
}

// unseen names the logs that only other replicas can read.
func (m *Manager) unseen() (out []string) {
	doc := m.config.Authority.Document()
	for _, l := range m.others(doc) {
		if _, valid := m.mayBeValid(doc, l); valid && l.Key != "" {
			out = append(out, fmt.Sprintf(
				"log %s of replica %s: a dry run searches only the log of the server that handles it",
				l.Key, nameOf(l)))
		}
	}
	return out
}

// acknowledge reports to other replicas that this one has published the CRLs of all issuers in a document, and can open
// its prepared issuers. Caller holds mu.
func (m *Manager) acknowledge(ctx context.Context, doc *document.Document) {
	b := m.config.StatusRecords
	if b == nil || m.ack.version >= doc.Version {
		return
	}
	now := time.Now()
	before := m.ack.blocked
	m.ack.blocked = m.config.Authority.HoldsPrepared(ctx)
	if m.ack.blocked == nil {
		m.ack.blocked = m.checkIssuerCurrent(doc)
	}
	if m.ack.blocked == nil && m.config.Acknowledge != nil {
		m.ack.blocked = m.config.Acknowledge(ctx, doc)
	}
	if m.ack.blocked != nil {
		m.due = now.Add(2 * gather)
		if before == nil {
			m.ack.blockedSince = now
			m.ack.blockedLogged = false
		}
		// An issuer comes into use a moment after its document.
		if soon := m.ack.blockedSince.Add(gather / 4); now.Before(soon) {
			m.due = soon
		} else if !m.ack.blockedLogged {
			m.ack.blockedLogged = true
			m.config.Logger.Warn(
				"this replica cannot acknowledge the authority document; other replicas wait until it does or is "+
					"forgotten", "version", doc.Version, "reason", m.ack.blocked.Error())
		}
		return
	}
	m.ack.version = doc.Version
	if m.config.Acknowledge == nil {
		b.Own(func(n *statusrecord.Record) { n.Acknowledged = doc.Version })
	}
}

// checkIssuerCurrent returns an error if the issuer in use does not match the document. Having no issuer is not an
// error.
func (m *Manager) checkIssuerCurrent(doc *document.Document) error {
	i := m.config.Authority.Signing.InUse()
	if i == nil {
		return nil
	}
	x, err := doc.Active(m.config.Domain, document.KindIssuer)
	if err == nil && (x.ID != i.SKI() || m.stateOf(doc).Generation != i.Bundle().Generation()) {
		err = fmt.Errorf("issuer %s signs with roots of generation %d", i.SKI(), i.Bundle().Generation())
	}
	return err
}

// Acknowledged waits until every live replica has acknowledged a document version or a later one. Such a replica has
// published the CRLs of all issuers to its agents, and can open the prepared issuer. If ctx is canceled first, the
// error names the replicas that have not.
func (m *Manager) Acknowledged(ctx context.Context, version uint64) error {
	b := m.config.StatusRecords
	if b == nil {
		return nil
	}
	for {
		changed := b.Changed()
		waits := m.unacknowledged(version)
		if len(waits) == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("version %d of the authority document is not acknowledged by %s", version,
				strings.Join(waits, ", "))
		case <-changed:
		case <-time.After(gather / 10): // this replica's own acknowledgment counts before it is written
		}
	}
}

// unacknowledged names the replicas that have not acknowledged a version of the document.
func (m *Manager) unacknowledged(version uint64) (out []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loadStatus()
	doc := m.config.Authority.Document()
	if m.ack.version < version {
		out = append(out, fmt.Sprintf("this replica (%v)", cmp.Or(m.ack.blocked, m.state.Load().Err)))
	}
	for _, l := range m.others(doc) {
		switch n := m.peers.statusOf(l); {
		case l.DeclaredDead != nil || (n != nil && n.Acknowledged >= version):
		case n == nil:
			out = append(out, fmt.Sprintf("replica %s, which has never been seen", nameOf(l)))
		default:
			out = append(out, fmt.Sprintf("replica %s, which has version %d and was last seen at %s",
				nameOf(l), n.Acknowledged, text.Time(n.Seen)))
		}
	}
	if len(out) > 0 && len(m.others(doc)) > 0 {
		out[len(out)-1] += "; run `chancery replica forget NAME` for replicas that will not return"
	}
	return out
}
