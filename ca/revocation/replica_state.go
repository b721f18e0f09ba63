package revocation

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// replicaState is what a Manager needs to sign the same CRLs as the other replicas. replicas.go describes the protocol.
// The Manager's mutex guards it.
type replicaState struct {
	peers   peerRecords
	own     ownRecord
	numbers numbering
	ack     acknowledgment

	all    map[string]Certificate // the cached result of union; nil to rebuild
	unions uint64                 // counts how often all was built
	logs   string                 // the document's logs, as far as all depends on them
}

// peerRecords is this replica's copy of the other replicas' status records.
type peerRecords struct {
	records []statusrecord.Record
	changed <-chan struct{}   // the status records' channel when records was last loaded
	demands map[uint32]demand // the cached result of Manager.demands; nil to rebuild
	listed  uint64            // version of the document whose replicas the status records know
}

// load copies the records if they have changed. It reports whether they differ in anything that affects the CRLs.
func (p *peerRecords) load(b *statusrecord.Store) (differ bool) {
	changed := b.Changed()
	if changed == p.changed {
		return false
	}
	before := p.records
	p.changed = changed
	p.records = b.Others()
	return !slices.EqualFunc(before, p.records, func(a, b statusrecord.Record) bool {
		return a.LogID == b.LogID && a.Resolved == b.Resolved && a.Omitted == b.Omitted &&
			slices.Equal(a.Revoked, b.Revoked)
	})
}

// statusOf returns a replica's latest status record, or nil. It matches by log ID, because names change. Of several
// records for one log, it prefers the one under the replica's present name, and else the one with the latest search.
func (p *peerRecords) statusOf(l *document.LogState) *statusrecord.Record {
	var best *statusrecord.Record
	for i := range p.records {
		switch n := &p.records[i]; {
		case n.LogID != l.ID:
		case best == nil || n.Replica == l.Replica:
			best = n
		case best.Replica != l.Replica && n.Resolved > best.Resolved: // both are under other names
			best = n
		}
	}
	return best
}

// ownRecord describes the revoked certificates in this replica's status record.
type ownRecord struct {
	shared   *statusrecord.Shared // the record's entries; nil to rebuild from Manager.found
	unshared gaps                 // the certificates in Manager.found that are not in shared
	full     bool                 // the size of the status record limits shared
	refilled time.Time            // when shared was last rebuilt or reviewed; see refill
}

// numbering decides when this replica may allocate the next CRL number.
type numbering struct {
	started   time.Time     // when the Manager was created
	gather    time.Duration // the constant gather, which tests shorten
	differs   time.Time     // since when the CRLs are out of date; zero if they are current
	waiting   bool          // for other replicas to search their logs
	corrected time.Time     // when this replica last replaced a number that is dated in the future
	cutShort  uint64        // a CRL number that must be replaced; see recordRecertified
}

// acknowledgment tracks the version of the document that this replica has acknowledged to the others.
type acknowledgment struct {
	version       uint64
	blocked       error // why the current document cannot be acknowledged
	blockedSince  time.Time
	blockedLogged bool
}
