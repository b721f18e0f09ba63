package rotate

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/server/adminapi"
)

// planSummary returns the lines that start a plan: its verdict, the expected time and who is at risk. a may be nil.
func planSummary(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) (l lines) {
	_, text := verdict(q, p, a)
	l.add("Verdict: %s.", text)
	l.add("Time:    %s.", expectedTime(q, p))
	l.add("         That assumes that no consumer fails, goes offline or exits with its key.%s", otherPace(q, p))
	l.add("At risk: %s.", atRisk(p, a))
	return l
}

func verdict(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) (health.Severity, string) {
	forced := q.GetForce() || p.Reason == adminapi.Compromised
	switch {
	case p.busy:
		return health.Critical, "it cannot start until the current rotation has finished"
	case len(p.Breaks) > 0 && forced:
		return health.Critical, "it can start, but it will break something"
	case len(p.Breaks) > 0:
		return health.Critical, "do not start it, because it will break something"
	case !a.complete():
		return health.Warning, "it can start, but not every replica has reported all of its consumers"
	case !p.Predictable:
		return health.Warning, "it can start, but it may not finish by itself; see the waits and notes"
	case p.FilesAtRisk != nil:
		return health.Warning, "it can start, but it does not wait for programs that poll their files"
	case p.Consumers.countUnverified() > 0:
		return health.Warning, "it can start, but not every consumer is tested"
	}
	return health.OK, "it can start, and no obstacle is known"
}

func about(seconds float64) string { return forecast.About(time.Duration(seconds) * time.Second) }

func expectedTime(q *chanceryv1.StartRotationRequest, p *planJSON) string {
	switch {
	case !p.foreseen:
		return "unknown, because not every replica has said what it would wait for"
	case q.GetDeadline() != nil:
		deadline := text.Duration(q.GetDeadline().AsDuration())
		return about(p.Expected) + ", but it skips lagging consumers after " + deadline
	case !p.Predictable:
		return about(p.Expected) + ", plus the waits whose end cannot be predicted"
	}
	shown := forecast.Rounded(time.Duration(p.Expected) * time.Second)
	return about(p.Expected) + "; " + durationRange(0, max(p.Most, shown.Seconds()))
}

// otherPace says what --now changes, or nothing if that makes no difference.
func otherPace(q *chanceryv1.StartRotationRequest, p *planJSON) string {
	switch {
	case !p.foreseen, about(p.WithNow) == about(p.WithoutNow):
	case q.GetReason() == "":
		return " It takes " + about(p.WithNow) + " with --now."
	case q.GetReason() == "now":
		return " It takes " + about(p.WithoutNow) + " without --now."
	}
	return ""
}

func atRisk(p *planJSON, a *assuranceJSON) string {
	switch n := p.Consumers.countUnverified(); {
	case len(p.Breaks) > 0:
		return "see WILL BREAK below"
	case n > 0 && n > a.Delivered:
		return fmt.Sprintf("at least %s, which may not load the new root: %d unconfirmed, and %d that only a reload "+
			"has confirmed; add `--probe` to test a program",
			text.Count(int(n), "consumer"), a.Delivered, n-a.Delivered)
	case n > 0:
		return fmt.Sprintf("at least %s, which may not load the new root", text.Count(int(n), "consumer"))
	case p.FilesAtRisk != nil:
		return "the files named below"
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
