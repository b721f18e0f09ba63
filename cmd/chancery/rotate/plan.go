package rotate

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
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
	shown := min(len(waits), maxBrief)
	named := maxBrief
	more := " For each phase, add --phases to the plan."
	if full {
		l = append(l, phaseLines(p)...)
		shown = len(waits)
		named = maxDelivered
		more = ""
	}
	lists := func() lines {
		return slices.Concat(longestLines(waits, shown, p.now), filesAtRiskLines(p.FilesAtRisk, named),
			p.Consumers.lines(named))
	}
	tooLong := func() bool { return !full && len(l)+len(lists())+len(p.Notes) >= briefLines }
	for tooLong() && named > 1 {
		named--
	}
	for i := shown - 1; i >= 0 && tooLong(); i-- {
		waits[i].LastResort = "" // the status has it, once it can be used
	}
	for tooLong() && shown > 1 {
		shown--
	}
	l = append(l, lists()...)
	if full && p.Consumers != nil && p.Consumers.Proven > 0 {
		l.add("Note: the probes work; they try the new chain in phase distribute")
	}
	for _, n := range p.Notes {
		if !slices.ContainsFunc(waits[:shown], func(w forecast.Wait) bool { return w.Why == n }) {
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
	l.add("%s with `%s%s`.%s", start, startLine(q)+newRootArgument(q), flags, more)
	return l
}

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
