package evidence

import (
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/document"
)

const (
	// tick is the interval between scans while consumers change.
	tick = time.Second
	// consumersPerTick spaces the passes over a large ledger, so that they take a small share of a core.
	consumersPerTick = 25_000
	// minRest is the minimum time between scans while a compromised key is replaced, when each change causes one.
	minRest = 25 * time.Millisecond
	// urgentInterval and urgentBurst limit the status writes that skip the usual delay.
	urgentInterval, urgentBurst = 20 * time.Second, 3
	// scanInterval is the maximum interval between scans, and the minimum between repeated requests for reports.
	scanInterval = 10 * time.Second
	// slowScanInterval applies to a goal that no gate waits for, where each renewal would otherwise cause a status
	// write.
	slowScanInterval = 5 * time.Minute
)

// pacer decides when the ledger is scanned, when agents are asked for reports, and when a status record is written at
// once. The ledger's lock guards it.
type pacer struct {
	changes   *changeFlags
	consumers *atomic.Int64 // the number of entries

	lastScan       time.Time
	awaited        int           // scanResult.awaited of the last scan
	urgentWrites   *rate.Limiter // limits status writes that skip the usual delay
	requestReports func()        // see Ledger.SetReportRequester
	lastRequest    time.Time     // when requestReports was last called
}

// resetUrgentWrites allows a new burst of urgent writes, with some extra ones.
func (p *pacer) resetUrgentWrites(extra int) {
	p.urgentWrites = rate.NewLimiter(rate.Every(urgentInterval), urgentBurst+extra)
}

// rest returns the minimum time between two scans.
func (p *pacer) rest(goal document.Goal) time.Duration {
	if goal.Compromised {
		return max(minRest, tick*time.Duration(p.consumers.Load())/consumersPerTick)
	}
	return tick * time.Duration(p.consumers.Load()/consumersPerTick)
}

// takeDue reports whether a scan is due. If so, the caller must scan.
func (p *pacer) takeDue(goal document.Goal, now time.Time) bool {
	age := now.Sub(p.lastScan)
	if goal.Shown {
		return age >= slowScanInterval || p.changes.failing.Swap(false)
	}
	hasNews := !goal.IsZero() && p.changes.dirty.Load()
	return (hasNews && age >= p.rest(goal)) || age >= scanInterval
}

// beginScan records that a scan begins. Any later change calls for another.
func (p *pacer) beginScan(now time.Time) {
	p.changes.dirty.Store(false)
	p.lastScan = now
}

// finishScan records the result of a scan, and requests reports from the agents if that would help. joined is when the
// last of the other replicas first reported for the phase.
func (p *pacer) finishScan(out *scanResult, goal document.Goal, joined, now time.Time) {
	p.awaited = out.awaited
	if goal.Compromised && out.untracked {
		p.changes.touch()
	}
	if p.requestReports != nil && out.needReports {
		p.requestFreshReports(goal, joined, now)
	}
}

// requestFreshReports requests reports from the agents, unless it did so recently. Only a report that is newer than
// another replica's listing settles an agent. So while a compromised key is replaced, each replica's first record for a
// phase allows another request.
func (p *pacer) requestFreshReports(goal document.Goal, joined, now time.Time) {
	switch {
	case goal.Compromised && now.Sub(joined) < minRest: // an answer in the listing's millisecond would not count
		p.changes.touch()
	case (goal.Compromised && joined.After(p.lastRequest)) || now.Sub(p.lastRequest) >= scanInterval:
		p.lastRequest = now
		p.requestReports()
	}
}
