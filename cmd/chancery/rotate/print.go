package rotate

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/rotate/phases"
)

// lines is text output. add escapes control characters, because servers and agents supply some of the text.
type lines []string

func (l *lines) add(format string, args ...any) {
	*l = append(*l, process.Printable(health.OneLine(fmt.Sprintf(format, args...))))
}

// print writes the lines. On a terminal, it wraps them.
func (l lines) print(out io.Writer) error {
	for _, line := range l {
		if err := cli.PrintWrapped(out, line, hangingIndent(line)); err != nil {
			return err
		}
	}
	return nil
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// durationRange formats a range of durations, which are given in seconds.
func durationRange(least, most float64) string {
	span := func(s float64) string { return text.Duration(time.Duration(s * float64(time.Second))) }
	switch {
	case most < 1:
		return "a moment"
	case least < 1:
		return "at most " + span(most)
	case span(least) == span(most):
		return span(most)
	}
	return span(least) + " to " + span(most)
}

// authorities names a root and an issuer, either of which may be empty.
func authorities(root, issuer string) string {
	text := ""
	if root != "" {
		text += " root " + root
	}
	if root != "" && issuer != "" {
		text += " and"
	}
	if issuer != "" {
		text += " issuer " + issuer
	}
	return text
}

// printChanged prints the status after a change. flags select the same server in suggested commands.
func printChanged(out io.Writer, format, flags, action string, s statusJSON) error {
	if format == "json" {
		return process.WriteJSON(out, s)
	}
	var l lines
	switch x := s.Rotation; {
	case action == "commit":
		l.add("The previous root's keys are deleted, so its rotation can no longer be undone.")
	case strings.HasSuffix(action, "-cross-certificate"):
		l = crossChangedLines(&s, action)
	case x == nil && len(s.Past) > 0: // such as after an abort
		l.add("%s", pastLine(&s.Past[0]))
		l = append(l, nextSteps(&s, &s.Past[0])...)
	case x == nil:
		l.add("No rotation is in progress.")
	case x.Reason == "undo" && !x.Back && (action == "undo" || action == "rollback"):
		l.add("%s has started: it returns to root %s.", title(x), x.ToRoot)
		l = append(l, expectation(&s)...)
		l.add("Watch it with `%s status -w%s`.", command(x), flags)
	case action == forward:
		l.add("%s GOES FORWARD AGAIN, at its original pace.", title(x))
		l = append(l, expectation(&s)...)
	case (action == "skip" || action == "hurry") && x.Paused != nil:
		l.add("%s stays paused until you run `%s resume%s`.", title(x), command(x), flags)
	case action == "skip" || action == "hurry": // the gates have yet to follow
		l.add("%s goes on. Watch it with `%s status -w%s`.", title(x), command(x), flags)
	case action == "started", action == "rollback" && !x.Back: // the latter is the reverse of a migration
		l.add("%s has started: it replaces%s.", title(x), authorities(x.FromRoot, x.FromIssuer))
		l = append(l, waitWithoutDeadline(&s)...)
		l = append(l, expectation(&s)...)
		l.add("Watch it with `%s status -w%s`.", command(x), flags)
	default:
		l = append(l, table(&s)...)
	}
	l = append(l, filesAtRiskLines(s.FilesAtRisk, maxDelivered)...)
	for _, n := range s.Notes {
		l.add("Note: %s", n)
	}
	return l.print(out)
}

// forward is the action of a rollback that has reversed another.
const forward = "forward"

// expectation says when a rotation should finish, and what it waits for longest.
func expectation(s *statusJSON) (l lines) {
	if end := s.Rotation.Expected; !end.IsZero() {
		l.add("It should finish in %s.", forecast.About(end.Sub(s.Time)))
	}
	return append(l, longestLines(forecast.Longest(s.Rotation.Waits, s.Time), maxBrief, s.Time)...)
}

func printStatus(out io.Writer, format string, s statusJSON) error {
	if format == "json" {
		return process.WriteJSON(out, s)
	}
	l := table(&s)
	if lastRootRotation(&s) < 0 {
		l = append(l, s.Consumers.lines(maxDelivered)...)
	}
	l = slices.Concat(l, pastLines(&s), crossLines(&s), clusterLines(&s))
	for _, n := range s.Notes {
		l.add("Note: %s", n)
	}
	return l.print(out)
}

// pastLines lists the outcomes of finished rotations.
func pastLines(s *statusJSON) (l lines) {
	for i := range s.Past {
		l.add("%s", pastLine(&s.Past[i]))
		l = append(l, skipped(&s.Past[i])...)
		if u := s.Undo; u != nil && u.Rotation == s.Past[i].ID {
			selector := ""
			if i > 0 || s.Rotation != nil {
				selector = " --rotation " + u.Rotation
			}
			l.add("    Until %s, `chancery rotate rollback%s` returns to root %s.", stamp(u.Until), selector, u.Root)
		}
		if i == lastRootRotation(s) {
			l = append(l, s.Consumers.unverified(&s.Past[i])...)
		}
	}
	return l
}

func pastLine(x *rotationJSON) string {
	took := ""
	at := ""
	if x.Ended != nil {
		took = ", after " + health.Span(x.Ended.Sub(x.Started))
		at = " at " + stamp(*x.Ended)
	}
	text := fmt.Sprintf("%s, %s: %s%s%s.", title(x), startedBy(x), x.Outcome, at, took)
	n := len(x.Overrides)
	for _, o := range x.Overrides {
		if skip, is := wait.SkipOf(o.Gate); is {
			text += " It skipped " + skip.String() + "."
			n--
		}
	}
	switch {
	case n == 1:
		text += " A gate was overridden."
	case n > 1:
		text += fmt.Sprintf(" %d gates were overridden.", n)
	}
	return text
}

// startedBy describes who or what started a rotation.
func startedBy(x *rotationJSON) string {
	switch x.Reason {
	case "policy":
		return "started by policy"
	case "files":
		return "started by a change of plugged-in files"
	case "undo":
		return "an undo, started by " + x.Actor
	case "compromised":
		return "COMPROMISED, started by " + x.Actor
	}
	return "started by " + x.Actor
}

// migrate is the command for migrations, and phaseIssue the phase in which both sides sign.
const migrate, phaseIssue = "chancery trust migrate", "issue"

// command returns the command that controls a rotation or migration.
func command(x *rotationJSON) string {
	if x.ToDomain != "" {
		return migrate
	}
	return "chancery rotate"
}

// title names a rotation or migration. A rollback swaps the domains, so this restores the original direction.
func title(x *rotationJSON) string {
	from := x.FromDomain
	to := x.ToDomain
	if x.Back {
		from, to = to, from
	}
	if to != "" {
		return fmt.Sprintf("Migration %s from %s to %s", x.ID, from, to)
	}
	return fmt.Sprintf("Rotation %s of the %s", x.ID, x.Kind)
}

// kindOf returns "migration" or "rotation".
func kindOf(x *rotationJSON) string {
	if x.ToDomain != "" {
		return "migration"
	}
	return "rotation"
}

// phaseNames returns the phases of a rotation, in order.
func phaseNames(x *rotationJSON) []string {
	return status.Phases(x.Kind, x.ToDomain != "" || x.Share != nil)
}

// phaseLabel returns a phase's label. In a migration, it says which trust domains the phase is about.
func phaseLabel(x *rotationJSON, phase string) string {
	switch {
	case x.ToDomain == "":
	case phase == "prepare" || phase == "distribute":
		return phase + " (accept both domains)"
	case phase == "activate" || phase == "reissue":
		return phase + " (" + x.ToDomain + " only)"
	}
	return phase
}

// maxWaits is how many waits the text lists for a gate or a later phase.
const maxWaits = 20

// table renders the current rotation with its phases and gates.
func table(s *statusJSON) lines { return layout{maxWaits, math.MaxInt}.table(s) }

// layout limits the waits that a table lists for each gate, and the width of their first lines.
type layout struct{ waits, width int }

func (y layout) table(s *statusJSON) (l lines) {
	x := s.Rotation
	if x == nil {
		l.add("No rotation is in progress.")
		return l
	}
	l.add("%s, %s, %s ago", title(x), startedBy(x), health.Span(max(0, s.Time.Sub(x.Started))))
	if x.Back {
		l.add("ROLLED BACK: the new %s is being removed", x.Kind)
	}
	l.add("from%s", authorities(x.FromRoot, x.FromIssuer))
	if to := authorities(x.ToRoot, x.ToIssuer); to != "" {
		l.add("to  %s", to)
	}
	if x.Paused != nil && x.PausedBecause != "" {
		l.add("PAUSED %s ago, because %s", health.Span(max(0, s.Time.Sub(*x.Paused))), x.PausedBecause)
		l.add("Correct that and run `%s resume`, or go back with `%[1]s rollback`. "+
			"`chancery status` lists all failures.", command(x))
	} else if x.Paused != nil {
		l.add("PAUSED by %s, %s ago: no gate passes until `%s resume`", x.PausedBy,
			health.Span(max(0, s.Time.Sub(*x.Paused))), command(x))
	}
	if x.Share != nil && !x.Back {
		target := "root"
		if x.ToDomain != "" {
			target = "domain"
		}
		when := ""
		if x.Phase == phaseIssue && x.Reason != "now" {
			when = ", from their next renewal"
		}
		l.add("new %s: %s%s", target, migrated(x), when)
	}
	state := "done"
	for _, p := range phaseNames(x) {
		if p != x.Phase {
			if x.Back && (p == "prepare" || p == "distribute" || p == phaseIssue) {
				continue // a rollback does not repeat these phases
			}
			l.add("  %-5s %s", state, phaseLabel(x, p))
			l = append(l, y.waitLines(s, forecast.Longest(x.waitsIn(p, ""), s.Time))...)
			continue
		}
		state = "later"
		l.add("  now   %s, for %s", phaseLabel(x, p), health.Span(max(0, s.Time.Sub(x.Since))))
		for i := range x.Gates {
			l = append(l, y.gateLines(s, &x.Gates[i])...)
		}
	}
	l = append(l, formerUses(s)...)
	if x.Failure != "" {
		l.add("ERROR: %s", x.Failure)
	}
	for _, o := range x.Overrides {
		if skip, is := wait.SkipOf(o.Gate); is {
			l.add("skipped: %s, by %s at %s: %s", skip, o.Actor, stamp(o.Time), o.Because)
			continue
		}
		l.add("overridden: gate %s of %s, by %s at %s: %s", o.Gate, o.Phase, o.Actor, stamp(o.Time), o.Because)
	}
	l.add("%s", timing(s))
	return append(l, exposure(s)...)
}

// migrated describes which identities get the new trust domain of a migration, or the new root.
func migrated(x *rotationJSON) string {
	switch n := len(x.Namespaces); {
	case x.Phase == "prepare" || x.Phase == "distribute":
		return "not issued until all consumers trust it"
	case x.Phase != phaseIssue || *x.Share >= 100:
		return "issued to all identities"
	case n == 0:
		return fmt.Sprintf("issued to %d %% of all identities", *x.Share)
	case *x.Share == 0:
		return "issued to namespaces " + strings.Join(x.Namespaces, ", ")
	}
	return fmt.Sprintf("issued to namespaces %s, and to %d %% of the other identities",
		strings.Join(x.Namespaces, ", "), *x.Share)
}

// formerUses lists what still uses the old trust domain of a migration.
func formerUses(s *statusJSON) (l lines) {
	last := ""
	for _, u := range s.Former {
		if u.Kind != last {
			count := ""
			if last = u.Kind; u.Count > 0 {
				count = fmt.Sprintf(" (%d in total)", u.Count)
			}
			heading := "still " + u.Kind
			if u.Kind == "allows" { // also a policy that denies
				heading = "policies that still name"
			}
			l.add("%s %s%s:", heading, s.Rotation.FromDomain, count)
		}
		l.add("    - %s: %s", u.Who, u.Detail)
	}
	return l
}

// nextSteps lists the manual steps after a completed migration.
func nextSteps(s *statusJSON, x *rotationJSON) (l lines) {
	if x.ToDomain == "" || x.Outcome != document.OutcomeDone || x.Back {
		return nil
	}
	if s.helmUpgrade == "" {
		l.add("Now set trustDomain to %s in each config that has that key; %s keeps working until then.", x.ToDomain,
			x.FromDomain)
	} else { // in lines that a terminal does not wrap
		l.add("Now run this in the repository; %s keeps working until then.", x.FromDomain)
		l.add(`  %s \`, s.helmUpgrade)
		l.add(`    --reset-then-reuse-values --wait \`)
		l.add("    --set trustDomain=%s", x.ToDomain)
	}
	l.add("Change %s to %s in SAN matchers and policies, and replace copies of roots.pem.", x.FromDomain, x.ToDomain)
	return l
}

// timing describes the elapsed time, and the expected and the latest finish. It leaves out a bound that has passed, or
// that precedes the expected finish.
func timing(s *statusJSON) string {
	x := s.Rotation
	elapsed := "elapsed " + health.Span(max(0, s.Time.Sub(x.Started)))
	var left time.Duration
	if !x.Expected.IsZero() {
		left = forecast.Rounded(x.Expected.Sub(s.Time))
	}
	bounded := x.Latest != nil && x.Latest.Sub(s.Time) >= max(left, time.Second)
	switch {
	case x.Paused != nil:
		return elapsed + "; it cannot finish while it is paused"
	case !x.Expected.IsZero() && !bounded:
		return elapsed + "; " + countdown(s)
	case !x.Expected.IsZero():
		elapsed += "; " + countdown(s)
	case !bounded:
		return elapsed + "; the finish time is unknown"
	}
	return fmt.Sprintf("%s; it finishes in %s at the latest, at %s, unless it is paused",
		elapsed, health.Span(max(0, x.Latest.Sub(s.Time))), stamp(*x.Latest))
}

func countdown(s *statusJSON) string {
	return forecast.About(s.Rotation.Expected.Sub(s.Time)) + " left"
}

// barWidth is the width of a progress bar, in columns.
const barWidth = 20

// bar renders a progress bar.
func bar(have, want uint64) string {
	full := barWidth
	if want > 0 {
		full = int(min(have, want) * barWidth / want)
	}
	return "[" + strings.Repeat("#", full) + strings.Repeat("-", barWidth-full) + "]"
}

// waitingPrefix starts each line that says what a gate waits for.
const waitingPrefix = "            - "

// gateLines describes a gate, unless it has passed by itself.
func (y layout) gateLines(s *statusJSON, g *gateJSON) (l lines) {
	if g.Passed && !g.Overridden {
		return nil
	}
	count := strings.Repeat(" ", barWidth+2)
	if g.Have < g.Want || (g.Want > 0 && g.Passed) { // a full bar would contradict a gate that waits for something else
		count = fmt.Sprintf("%s %d of %d", bar(g.Have, g.Want), g.Have, g.Want)
	}
	state := "waiting"
	if g.Overridden {
		state = "OVERRIDDEN"
	} else if g.Name == phases.GateConsumers && g.Have < g.Want { // the rows below are programs
		state += " (counting agents and direct clients)"
	}
	l.add("          %-10s  %s  %s", g.Name, count, state)
	if g.Passed {
		return l
	}
	l = append(l, y.waitLines(s, forecast.Merge(s.Rotation.waitsIn(s.Rotation.Phase, g.Name)))...)
	more := moreAbout(s, g)
	shown := more[:min(len(more), max(y.waits, 1))]
	for _, w := range shown {
		l.add("%s%s", waitingPrefix, w)
	}
	return append(l, omitted(len(more)-len(shown))...)
}

// omitted counts the waits that a list leaves out.
func omitted(n int) (l lines) {
	if n > 0 {
		l.add("%s... and %d more; `-o json` lists all", waitingPrefix, n)
	}
	return l
}

// waitLines lists waits, or the longest if there are too many. Those that end in the same way share the lines that say
// how.
func (y layout) waitLines(s *statusJSON, all []forecast.Wait) (l lines) {
	if len(all) > y.waits {
		slices.SortStableFunc(all, forecast.LongestFirst)
	}
	shown := all[:min(len(all), y.waits)]
	for i, w := range shown {
		l.add("%s", truncate(waitingPrefix+w.String(), y.width))
		if i+1 < len(shown) && shown[i+1].Ending(s.Time) == w.Ending(s.Time) {
			continue
		}
		for _, line := range w.Advice(s.Time) {
			l.add("%*s%s", len(waitingPrefix), "", line)
		}
	}
	return append(l, omitted(len(all)-len(shown))...)
}
