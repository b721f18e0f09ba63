package rotate

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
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

// since and until return the distance of a time from that of the status, at least zero.
func (s *statusJSON) since(t time.Time) string { return health.Span(max(0, s.Time.Sub(t))) }
func (s *statusJSON) until(t time.Time) string { return health.Span(max(0, t.Sub(s.Time))) }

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
	switch {
	case root != "" && issuer != "":
		return " root " + root + " and issuer " + issuer
	case root != "":
		return " root " + root
	case issuer != "":
		return " issuer " + issuer
	}
	return ""
}

// printChanged prints the status after a change. action is the name of the change, or "started" or forward. flags
// select the same server in suggested commands.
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
	case action == "skip" || action == "hurry": // the gates do not show its effect yet
		l.add("%s goes on. Watch it with `%s status -w%s`.", title(x), command(x), flags)
	case action == "started", action == "rollback" && !x.Back: // such a rollback starts the reverse migration
		l.add("%s has started: it replaces%s.", title(x), authorities(x.FromRoot, x.FromIssuer))
		l = append(l, waitWithoutDeadline(&s)...)
		l = append(l, expectation(&s)...)
		l.add("Watch it with `%s status -w%s`.", command(x), flags)
	default:
		l = append(l, table(&s)...)
	}
	return slices.Concat(l, filesAtRiskLines(s.FilesAtRisk, maxDelivered), noteLines(&s)).print(out)
}

func noteLines(s *statusJSON) (l lines) {
	for _, n := range s.Notes {
		l.add("Note: %s", n)
	}
	return l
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
	if lastRootRotation(&s) < 0 && s.Consumers != nil {
		l = append(l, s.Consumers.lines(maxDelivered)...)
	}
	return slices.Concat(l, pastLines(&s), crossLines(&s), clusterLines(&s), noteLines(&s)).print(out)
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
			l.add("    Until %s, `chancery rotate rollback%s` returns to root %s.",
				text.Time(u.Until), selector, u.Root)
		}
		if i == lastRootRotation(s) && s.Consumers != nil {
			l = append(l, s.Consumers.unverified(&s.Past[i])...)
		}
	}
	return l
}

// pastLine describes a finished rotation: its outcome, and what was skipped or overridden.
func pastLine(x *rotationJSON) string {
	ended := ""
	if x.Ended != nil {
		ended = " at " + text.Time(*x.Ended) + ", after " + health.Span(x.Ended.Sub(x.Started))
	}
	line := fmt.Sprintf("%s, %s: %s%s.", title(x), startedBy(x), x.Outcome, ended)
	n := len(x.Overrides)
	for _, o := range x.Overrides {
		if skip, is := wait.SkipOf(o.Gate); is {
			line += " It skipped " + skip.String() + "."
			n--
		}
	}
	switch {
	case n == 1:
		line += " A gate was overridden."
	case n > 1:
		line += fmt.Sprintf(" %d gates were overridden.", n)
	}
	return line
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
