package rotate

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/server/adminapi"
)

// Without --phases, a plan names up to maxBrief waits, files and consumers, as far as it then fits briefLines.
const (
	maxBrief   = 3
	briefLines = 20
)

// planLines renders a plan. flags select the same server in the suggested command, and full is set by --phases.
func planLines(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON, flags string, full bool) lines {
	l := planSummary(q, p, a)
	what := "rotation of the " + p.Kind
	if p.ToDomain != "" {
		what = "migration to " + p.ToDomain
	}
	l.add("A %s would replace%s. Nothing has been changed.", what, authorities(p.FromRoot, p.FromIssuer))
	waits := forecast.Longest(p.Waits, p.now)
	shownWaits := min(len(waits), maxBrief)
	maxNames := maxBrief
	hint := " For each phase, add --phases to the plan."
	if full {
		l = append(l, phaseLines(p)...)
		shownWaits = len(waits)
		maxNames = maxDelivered
		hint = ""
	}
	lists := func() lines {
		l := slices.Concat(longestLines(waits, shownWaits, p.now), filesAtRiskLines(p.FilesAtRisk, maxNames))
		if p.Consumers != nil {
			l = append(l, p.Consumers.lines(maxNames)...)
		}
		return l
	}
	// To fit briefLines, first name fewer files and consumers, then drop the last resorts, and then show fewer waits.
	tooLong := func() bool { return !full && len(l)+len(lists())+len(p.Notes) >= briefLines }
	for tooLong() && maxNames > 1 {
		maxNames--
	}
	for i := shownWaits - 1; i >= 0 && tooLong(); i-- {
		waits[i].LastResort = "" // the status has it, once it can be used
	}
	for tooLong() && shownWaits > 1 {
		shownWaits--
	}
	l = append(l, lists()...)
	if full && p.Consumers != nil && p.Consumers.Proven > 0 {
		l.add("Note: the probes work; they try the new chain in phase distribute")
	}
	for _, n := range p.Notes {
		if !slices.ContainsFunc(waits[:shownWaits], func(w forecast.Wait) bool { return w.Why == n }) {
			l.add("Note: %s", n)
		}
	}
	for _, b := range p.Breaks {
		l.add("WILL BREAK: %s", b)
	}
	if q.GetForce() {
		flags = " --force" + flags
	} else if p.needsForce && p.Reason != "compromised" {
		l.add("Correct that first. `%s%s` refuses to start without --force.", startLine(q)+newRootArgument(q), flags)
		return l
	}
	start := "Start it"
	if p.busy {
		start = "Once the current rotation has finished, start it"
	} else if len(p.Breaks) > 0 && !p.needsForce {
		start = "Correct that first, or the migration waits in distribute. Then start it"
	}
	l.add("%s with `%s%s`.%s", start, startLine(q)+newRootArgument(q), flags, hint)
	return l
}

// phaseLines describes each phase of a plan, for --phases.
func phaseLines(p *planJSON) (l lines) {
	for i, x := range p.Phases {
		l.add("%d. %-10s  %s", i+1, x.Phase, x.Does)
		if x.Phase != phaseIssue || len(x.WaitsFor) == 0 {
			l.add("   takes:      %s", durationRange(0, x.Most))
		}
		for _, w := range x.WaitsFor {
			l.add("   waits for:  %s", w)
		}
	}
	return l
}

// longestLines describes the first waits, and counts the others.
func longestLines(all []forecast.Wait, most int, now time.Time) (l lines) {
	for _, w := range all[:min(len(all), most)] {
		l.add("Wait in %s: %s", w.Phase, w)
		for _, line := range w.Advice(now) {
			l.add("    %s", line)
		}
	}
	if len(all) > most {
		l.add("... and %s; `-o json` lists all", text.Count(len(all)-most, "more wait"))
	}
	return l
}

// startLine returns the command line that starts the requested rotation.
func startLine(q *chanceryv1.StartRotationRequest) string {
	line := migrate + " start --to " + q.GetToDomain()
	if q.GetToDomain() == "" {
		line = "chancery rotate start --" + q.GetKind()
	}
	if q.GetReason() == "now" {
		line += " --now"
	} else if q.GetReason() != "" {
		line += " --reason " + q.GetReason()
	}
	if q.GetDeadline() != nil {
		line += " --deadline " + text.FlagValue(q.GetDeadline().AsDuration())
	}
	if q.Share != nil {
		line += fmt.Sprintf(" --share %d", q.GetShare())
	}
	for _, ns := range q.GetNamespaces() {
		line += " --namespace " + ns
	}
	return line
}

// planSummary returns the lines that start a plan: its verdict, the expected time and who is at risk. a may be nil.
func planSummary(q *chanceryv1.StartRotationRequest, p *planJSON, a *assuranceJSON) (l lines) {
	_, text := verdict(q, p, a)
	l.add("Verdict: %s.", text)
	l.add("Time:    %s.", expectedTime(q, p))
	l.add("         That assumes that no consumer fails, goes offline or exits with its key.%s", otherPace(q, p))
	l.add("At risk: %s.", atRisk(p, a))
	return l
}

// verdict says whether the rotation can start safely, by the worst obstacle that is known.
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

// expectedTime says how long the rotation should take, and adds its upper bound if it has one.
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

// atRisk says who may fail during the rotation.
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
