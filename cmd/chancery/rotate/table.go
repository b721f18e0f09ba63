package rotate

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/rotate/phases"
)

// maxWaits is how many waits the text lists for a gate or a later phase.
const maxWaits = 20

// table renders the current rotation with its phases and gates.
func table(s *statusJSON) lines { return layout{maxWaits, math.MaxInt}.table(s) }

// layout limits the waits that a table lists for each gate, and the width of their first lines.
type layout struct{ waits, width int }

// table renders the current rotation within the layout's limits: a heading, a line for each phase with the gates of the
// current one, any overrides, and the timing.
func (y layout) table(s *statusJSON) (l lines) {
	x := s.Rotation
	if x == nil {
		return lines{"No rotation is in progress."}
	}
	l.add("%s, %s, %s ago", title(x), startedBy(x), s.since(x.Started))
	if x.Back {
		l.add("ROLLED BACK: the new %s is being removed", x.Kind)
	}
	l.add("from%s", authorities(x.FromRoot, x.FromIssuer))
	if to := authorities(x.ToRoot, x.ToIssuer); to != "" {
		l.add("to  %s", to)
	}
	if x.Paused != nil && x.PausedBecause != "" {
		l.add("PAUSED %s ago, because %s", s.since(*x.Paused), x.PausedBecause)
		l.add("Correct that and run `%s resume`, or go back with `%[1]s rollback`. "+
			"`chancery status` lists all failures.", command(x))
	} else if x.Paused != nil {
		l.add("PAUSED by %s, %s ago: no gate passes until `%s resume`", x.PausedBy, s.since(*x.Paused), command(x))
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
	state := "done" // until the loop has passed the current phase
	for _, p := range status.Phases(x.Kind, x.ToDomain != "" || x.Share != nil) {
		if p != x.Phase {
			if x.Back && (p == "prepare" || p == "distribute" || p == phaseIssue) {
				continue // a rollback does not repeat these phases
			}
			l.add("  %-5s %s", state, phaseLabel(x, p))
			l = append(l, y.waitLines(s, forecast.Longest(x.waitsIn(p, ""), s.Time))...)
			continue
		}
		state = "later"
		l.add("  now   %s, for %s", phaseLabel(x, p), s.since(x.Since))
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
			l.add("skipped: %s, by %s at %s: %s", skip, o.Actor, text.Time(o.Time), o.Because)
			continue
		}
		l.add("overridden: gate %s of %s, by %s at %s: %s", o.Gate, o.Phase, o.Actor, text.Time(o.Time), o.Because)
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

// timing describes the elapsed time, and the expected and the latest finish. It leaves out a bound that has passed, or
// that precedes the expected finish.
func timing(s *statusJSON) string {
	x := s.Rotation
	elapsed := "elapsed " + s.since(x.Started)
	var left time.Duration
	if !x.Expected.IsZero() {
		left = forecast.Rounded(x.Expected.Sub(s.Time)) // as the countdown shows it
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
		elapsed, s.until(*x.Latest), text.Time(*x.Latest))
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

// waitLines lists waits, or the longest if there are too many. Consecutive waits that end in the same way share one set
// of advice lines.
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

// maxShortError bounds an error in the line that progressLine returns.
const maxShortError = 120

// progress returns the table for a terminal. If that is too tall, it gives each consumer one row, and lists fewer
// until all phases fit.
func progress(s *statusJSON, screen *screen) lines {
	width, height := screen.size()
	if l := table(s); len(l.wrap(width)) < height {
		return l
	}
	for most := 10; ; most-- {
		if l := (layout{most, width}).table(s); most == 0 || len(l.wrap(width)) < height {
			return l
		}
	}
}

// longestWait describes the longest wait of the phase, if that lasts for more than a moment. key changes with its
// subject, cause or remedy, but not with the time.
func longestWait(s *statusJSON) (text, key string) {
	all := forecast.Longest(s.Rotation.waitsIn(s.Rotation.Phase, ""), s.Time)
	if len(all) == 0 {
		return "", ""
	}
	w := all[0]
	text = fmt.Sprintf("longest wait: %s (%s)", w, w.Ending(s.Time))
	return process.Printable(health.OneLine(text)), fmt.Sprint(w.Phase, w.Who, w.Why, w.Remedy, w.LastResort)
}

// progressLine returns the phase, its waiting gates and a coarse countdown in one line.
func progressLine(s *statusJSON) string {
	x := s.Rotation
	var words []string
	if x.Back {
		words = append(words, "ROLLED BACK")
	}
	if x.Paused != nil && x.PausedBecause != "" {
		words = append(words, "PAUSED because "+x.PausedBecause)
	} else if x.Paused != nil {
		words = append(words, "PAUSED by "+x.PausedBy)
	}
	var waiting []string
	for _, g := range x.Gates {
		switch {
		case g.Overridden:
			words = append(words, g.Name+" OVERRIDDEN")
		case g.Passed:
		case g.Want > 0:
			waiting = append(waiting, fmt.Sprintf("%s (%d of %d)", g.Name, g.Have, g.Want))
		default:
			waiting = append(waiting, health.Gate{Name: g.Name}.Awaited())
		}
	}
	if len(waiting) > 0 {
		words = append(words, "waiting for "+strings.Join(waiting, ", "))
	}
	if !x.Expected.IsZero() {
		words = append(words, countdown(s))
	}
	if x.Failure != "" {
		words = append(words, "ERROR: "+text.Shorten(x.Failure, maxShortError))
	}
	name := title(x)
	line := strings.ToLower(name[:1]) + name[1:] + ", phase " + phaseLabel(x, x.Phase)
	if len(words) > 0 {
		line += ": " + strings.Join(words, "; ")
	}
	return process.Printable(health.OneLine(line))
}
