package rotate

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/adminapi"
	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// A server reports these two facts only in the notes of a plan; see staged.Manager.Plan.
var (
	busyNote = regexp.MustCompile(`another can start when it finishes`)
	waitNote = regexp.MustCompile(`(?i)\bgate (\w+ )?(waits|would wait|holds|checks)|may wait longer`)
)

// planSummary returns the lines that start a plan: its verdict, the expected time and who is at risk. a may be nil.
func planSummary(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) (l lines) {
	l.add("Verdict: %s.", verdict(q, p, a))
	l.add("Time:    %s.", expectedTime(q, p, a))
	l.add("At risk: %s.", atRisk(p, a))
	return append(l, "")
}

func verdict(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) string {
	forced := q.GetForce() || p.Reason == adminapi.Compromised
	switch {
	case slices.ContainsFunc(p.Notes, busyNote.MatchString):
		return "it cannot start until the current rotation has finished"
	case len(p.Breaks) > 0 && forced:
		return "it can start, but it will break something"
	case len(p.Breaks) > 0:
		return "do not start it, because it will break something"
	case !a.complete():
		return "it can start, but not every replica has reported all of its consumers"
	case p.Consumers.countUnverified() > 0:
		return "it can start, but not every consumer is verified"
	case slices.ContainsFunc(p.Notes, waitNote.MatchString):
		return "it can start, but it depends on more than this plan has checked; see the notes"
	}
	return "it can start, and no obstacle is known"
}

func expectedTime(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) string {
	estimate := durationRange(p.Least, p.Most)
	isOpenEnded := func(x phaseJSON) bool { return x.Phase == phaseIssue && len(x.WaitsFor) > 0 }
	switch {
	case !a.complete(), slices.ContainsFunc(p.Notes, waitNote.MatchString):
		return "unknown; the estimate of " + estimate + " may omit some waits"
	case q.GetDeadline() != nil:
		return estimate + ", but it skips lagging consumers after " + human.Duration(q.GetDeadline().AsDuration())
	case slices.ContainsFunc(p.Phases, isOpenEnded):
		estimate += " plus the time in phase issue"
	}
	return estimate + ", unless a gate has to wait for you"
}

func atRisk(p *planJSON, a *assuranceJSON) string {
	switch n := p.Consumers.countUnverified(); {
	case len(p.Breaks) > 0:
		return "see WILL BREAK below"
	case n > 0:
		return fmt.Sprintf("at least %s, which may not load the new root", human.Count(int(n), "consumer"))
	case !a.complete(), slices.ContainsFunc(p.Notes, waitNote.MatchString):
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
