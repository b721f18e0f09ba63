package evidence

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// scanResult lists the lagging and the settled consumers.
type scanResult struct {
	statusrecord.Evidence
	needReports bool // a fresh report could clear or settle an agent
	unsettled   int  // how many consumers that other replicas list are not settled here
	// awaited counts what can still improve within moments: connected agents that lag or have yet to confirm their
	// state, and the untracked consumers.
	awaited   int
	untracked bool // it lists consumers without an entry, whose progress does not mark the ledger as dirty
}

// addBehind lists a consumer that a gate waits for. The caller holds the shard.
func (out *scanResult) addBehind(consumer uint64, e *entry, v verdict, a *target) {
	out.Behind = append(out.Behind,
		statusrecord.Behind{Consumer: consumer, Until: time.Unix(int64(v.until), 0).UTC(), Here: v.here})
	out.needReports = out.needReports || a.reportWouldHelp(e)
	if v.here {
		out.awaited++
	}
}

// mayUnblock reports whether a gate may be waiting for what a scan changes in the status record. awaited is the number
// of consumers that the previous scan waited for.
func (out *scanResult) mayUnblock(record *statusrecord.Evidence, goal document.Goal, awaited int) bool {
	noneBehind := len(out.Behind) == 0 && len(record.Behind) > 0
	settledMore := len(out.Settled) > len(record.Settled)
	// With several replicas, each lists agents that have moved to another, so no list becomes empty.
	donePart := out.awaited == 0 && (awaited > 0 || settledMore)
	urgentPartDone := goal.Compromised && donePart
	settledAll := out.unsettled == 0 && settledMore
	otherVerifiers := !goal.IsZero() && !out.SameVerifiers(record)
	return noneBehind || urgentPartDone || settledAll || otherVerifiers || out.Failure != record.Failure
}
