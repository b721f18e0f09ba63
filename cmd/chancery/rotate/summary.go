package rotate

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/admin/outlook"
	"github.com/chancery-project/chancery/internal/adminapi"
	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// planSummary returns the lines that start a plan: its verdict, the expected time and who is at risk. a may be nil.
func planSummary(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) (l lines) {
	l.add("Verdict: %s.", verdict(q, p, a))
	l.add("Time:    %s.", expectedTime(q, p))
	l.add("         That assumes that no consumer fails, goes offline or exits with its key from now on.")
	l.add("At risk: %s.", atRisk(p, a))
	return l
}

func verdict(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) string {
	forced := q.GetForce() || p.Reason == adminapi.Compromised
	switch {
	case p.busy:
		return "it cannot start until the current rotation has finished"
	case len(p.Breaks) > 0 && forced:
		return "it can start, but it will break something"
	case len(p.Breaks) > 0:
		return "do not start it, because it will break something"
	case !a.complete():
		return "it can start, but not every replica has reported all of its consumers"
	case !p.Predictable:
		return "it can start, but it may not finish by itself; see the waits and notes"
	case p.Consumers.countUnverified() > 0:
		return "it can start, but not every consumer is verified"
	}
	return "it can start, and no obstacle is known"
}

func expectedTime(q *chanceryv1.StartRotationRequest, p *planJSON) string {
	about := func(seconds float64) string { return outlook.About(time.Duration(seconds) * time.Second) }
	estimate := about(p.Expected)
	switch {
	case !p.foreseen:
		return "unknown; the estimate of " + durationRange(p.Least, p.Most) + " may omit some waits"
	case q.GetDeadline() != nil:
		return estimate + ", but it skips lagging consumers after " + human.Duration(q.GetDeadline().AsDuration())
	case q.GetReason() == "":
		estimate += " (" + about(p.WithNow) + " with --now)"
	case q.GetReason() == "now":
		estimate += " (" + about(p.WithoutNow) + " without --now)"
	}
	if !p.Predictable {
		return estimate + ", plus the waits below whose end cannot be predicted"
	}
	return estimate + "; " + durationRange(0, p.Most)
}

func atRisk(p *planJSON, a *assuranceJSON) string {
	switch n := p.Consumers.countUnverified(); {
	case len(p.Breaks) > 0:
		return "see WILL BREAK below"
	case n > 0 && n > a.Delivered:
		return fmt.Sprintf("at least %s, which may not load the new root: %d only delivered, and %d that no probe or "+
			"proxy has confirmed", human.Count(int(n), "consumer"), a.Delivered, n-a.Delivered)
	case n > 0:
		return fmt.Sprintf("at least %s, which may not load the new root", human.Count(int(n), "consumer"))
	case !a.complete(), !p.Predictable:
		return "unknown"
	case p.Kind != "root":
		return "none known, because the roots do not change"
	case p.ToDomain != "":
		return "programs that match the old IDs or have a copy of the roots; these were not checked"
	}
	return "none known; offline agents and copies of the roots were not checked"
}

// complete reports whether the counts cover every replica. a may be nil.
func (a *assuranceJSON) complete() bool {
	answered := a != nil && len(a.Errors) == 0
	return answered && a.RootUse != nil && len(a.RootUse.UnknownReplicas) == 0
}

// countUnverified returns a lower bound of the consumers that may not load a new root. a may be nil.
func (a *assuranceJSON) countUnverified() uint64 {
	switch {
	case a == nil:
		return 0
	case a.RootUse == nil:
		return a.Delivered
	}
	return max(a.Delivered, a.RootUse.Unverified, a.RootUse.Stale)
}
