package revocation

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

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

// describe updates State. Caller holds mu.
func (m *Manager) describe(err error) {
	all := m.loaded.predicates.All
	s := &State{
		Revocations: all, Counts: make([]uint64, len(all)), Off: m.off, Stale: m.stale,
		Blocked: m.ack.blocked, Err: err, Failing: m.failing,
	}
	now := time.Now()
	doc := m.config.Authority.Document()
	for _, c := range m.collector.union(doc) {
		if now.Before(c.NotAfter) {
			s.Counts[c.Revocation]++
		}
		if !c.gone(now) {
			s.Entries++
		}
	}
	s.Limit = m.limits.maxFull
	if m.record.shared != nil {
		s.Shared = m.record.shared.Bytes
		s.SharedMax = m.config.StatusRecords.Limit()
		if m.record.full {
			s.Shared = s.SharedMax
		}
	}
	for _, l := range m.issuerCRLs.last {
		if s.NextUpdate.IsZero() || l.nextUpdate.Before(s.NextUpdate) {
			s.NextUpdate = l.nextUpdate
		}
		if !l.final && (s.Due.IsZero() || l.nextUpdate.Before(s.Due)) {
			s.Due = l.nextUpdate
		}
	}
	if m.config.stateOf(doc) != nil {
		s.MissingLogs = append(m.peers.missingLogs(doc, m.loaded.predicates), m.unlisted(doc)...)
	}
	m.state.Store(s)
}

// unlisted describes the revoked certificates that do not fit on the CRLs. Caller holds mu.
func (m *Manager) unlisted(doc *document.Document) (out []string) {
	now := time.Now()
	all := []gaps{m.matches.dropped, m.record.unshared}
	// With other predicates, the listing's indexes mean other revocations.
	if l := m.numbers.listing; l != nil && l.predicates == m.loaded.predicates {
		all = append(all, l.overflow)
	}
	return append(describeGaps(all, m.loaded.predicates, now), m.record.omittedByPeers(doc)...)
}
