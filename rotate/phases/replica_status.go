package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
)

// replicaStatus is what the document and the status records say about the live and dead replicas, whatever the phase.
type replicaStatus struct {
	doc           *document.Document
	now           time.Time
	statusRecords []statusrecord.Record
	leafTTL       time.Duration
	hasClusters   bool
}

func newReplicaStatus(in *phaseInput) *replicaStatus {
	return &replicaStatus{
		doc: in.doc, now: in.now, statusRecords: in.evidence.StatusRecords, leafTTL: in.evidence.LeafTTL,
		hasClusters: in.evidence.HasClusters,
	}
}

func (rs *replicaStatus) record(replica string) *statusrecord.Record {
	return recordOf(rs.statusRecords, replica)
}

func (rs *replicaStatus) isLive(replica string) bool {
	return slices.ContainsFunc(rs.doc.Live(), func(l document.LogState) bool { return l.Replica == replica })
}

// servedOnlyAgents reports whether all the workloads of a replica got their certificates through agents.
func (rs *replicaStatus) servedOnlyAgents(replica string) bool {
	if n := rs.record(replica); n != nil {
		return n.Evidence.Clients == statusrecord.NoClients
	}
	return !rs.hasClusters
}

// onlyAgents implements OnlyAgents.
func (rs *replicaStatus) onlyAgents(s *document.DomainState) bool {
	mayHaveClients := func(l document.LogState) bool {
		expired := l.DeclaredDead != nil && rs.now.Sub(*l.DeclaredDead) > rs.longestLeaf()+AbsentMargin
		return !expired && !rs.servedOnlyAgents(l.Replica)
	}
	return len(s.Downstream) == 0 && s.Parent == nil && !slices.ContainsFunc(rs.doc.Logs, mayHaveClients)
}

// longestLeaf returns the longest lifetime that a leaf can have.
func (rs *replicaStatus) longestLeaf() time.Duration {
	if rs.leafTTL <= 0 {
		return ca.LeafTTLLimit
	}
	return rs.leafTTL
}

// announcedLifetime returns how far ahead of its last status record a replica announced its maximum NotAfter. A replica
// that is cut off from the store keeps signing certificates of that lifetime until it stops, so they can outlive the
// maximum in the stored record.
func (rs *replicaStatus) announcedLifetime(n *statusrecord.Record) time.Duration {
	if n == nil || n.Seen.IsZero() || n.Evidence.MaxNotAfter.IsZero() {
		return 0
	}
	return min(n.Evidence.MaxNotAfter.Sub(n.Seen), rs.longestLeaf())
}

// retired reports whether a dead replica is from before the last recovery from a theft.
func (rs *replicaStatus) retired(dead *document.LogState) bool {
	for _, s := range rs.doc.Domains {
		if r := s.Recovered; r != nil {
			return slices.Contains(r.Logs, dead.Key) || (dead.Key == "" && !dead.DeclaredDead.After(r.Time))
		}
	}
	return false
}

// stragglersUntil returns when the last unlisted certificate of a dead replica expires, and a reason for display.
// replaced is set if a live replica has the same name, and covered if the record of that name covers the phase.
//
// A replica that was declared dead may only be paused or cut off, and keep signing with its stale document. That
// document caps certificates at its Rotation.NotBefore, which is at most one signing window ahead (decision D4). The
// wait covers that window, the lifetime that the replica announced, and the maximum NotAfter in its last record.
func (rs *replicaStatus) stragglersUntil(
	dead *document.LogState, goal document.Goal, replaced, covered bool,
) (until time.Time, why string) {
	n := rs.record(dead.Replica)
	at := dead.DeclaredDead.Add(deadGrace)
	lastIfRunning := at.Add(max(signingWindow(rs.leafTTL), rs.announcedLifetime(n)) + clockSkew)
	switch {
	case replaced: // the record now belongs to the live replica, which has inherited the dead one's evidence
		return lastIfRunning, "if it is still running, its certificates may be valid"
	// Its record lists every lagging consumer, and the consumers gate waits for those.
	case covered:
		return time.Time{}, ""
	case n == nil && rs.leafTTL <= 0:
		return at.Add(ca.LeafTTLLimit + clockSkew), "it left no status record, and its certificates may be valid"
	case n == nil:
		return clock.Later(at.Add(rs.leafTTL+clockSkew), lastIfRunning),
			"it left no status record, and its certificates may be valid"
	}
	return clock.Later(n.Evidence.Stragglers(goal).Add(clockSkew), lastIfRunning),
		"certificates that only it tracked may be valid"
}

// recordOf returns a replica's status record, or nil if it has none.
func recordOf(records []statusrecord.Record, replica string) *statusrecord.Record {
	for i := range records {
		if records[i].Replica == replica {
			return &records[i]
		}
	}
	return nil
}

// OnlyAgents reports whether all workloads get their certificates through this CA's agents. Each consumer then either
// follows a rotation at once, or is absent.
func OnlyAgents(d *document.Document, s *document.DomainState, e Evidence, now time.Time) bool {
	return newReplicaStatus(&phaseInput{doc: d, evidence: e, now: now}).onlyAgents(s)
}
