package forecast

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health"
)

// This file puts waits into words.

// String says who is waited for, and why.
func (w Wait) String() string {
	w.Who += w.Others()
	return w.Wait.String()
}

// Others counts the rows that were merged into this one, as a suffix of its name.
func (w Wait) Others() string {
	if w.others == 0 {
		return ""
	}
	return fmt.Sprintf(" (and %d more like it)", w.others)
}

// Advice says when a wait ends and what to do first, and then gives its last resort, if it has one. It is empty if the
// wait lasts only a moment.
func (w Wait) Advice(now time.Time) []string {
	var end string
	switch {
	case w.Expected.IsZero() && w.Until.IsZero():
		end = "its end cannot be predicted"
	case w.Expected.IsZero():
		end = "ends in " + About(w.Until.Sub(now)) + " at most"
	case w.length <= moment:
		return nil
	default:
		end = "ends in " + About(w.Expected.Sub(now))
	}
	if w.Remedy != "" {
		end += "; " + w.Remedy
	}
	return slices.DeleteFunc([]string{end, w.LastResort}, func(line string) bool { return line == "" })
}

// Ending is Advice in one line.
func (w Wait) Ending(now time.Time) string { return strings.Join(w.Advice(now), "; ") }

// remedyOf returns the safe remedy for a consumer that is not late.
func remedyOf(l *adminv1.Laggard) string {
	switch {
	case l.GetEnds() == "", l.GetRemedy() != "":
		return correct(l)
	case l.GetEnds() != wait.ByExpiry:
		return letItRenew
	case l.GetConnected():
		return "let its SVID expire"
	}
	return "start its agent, or let its SVID expire"
}

// leaveBehind returns the safe remedy for an absent consumer that the rotation is about to skip.
func leaveBehind(l *adminv1.Laggard) string {
	const remedy = "let the rotation go on without it"
	if l.GetConnected() || l.GetMachine()+l.GetNode() == "" {
		return remedy
	}
	return "start its agent, or " + remedy
}

// plainName matches the names that are safe to paste into a shell.
var plainName = regexp.MustCompile(`^[a-z0-9][a-z0-9./-]*$`)

// correct returns the safe remedy for a consumer that fails or is late.
func correct(l *adminv1.Laggard) string {
	remedy := "correct the program"
	if name := cmp.Or(l.GetPod(), l.GetMachine()); plainName.MatchString(name) {
		remedy += ", which `chancery why " + name + "` examines"
	}
	return cmp.Or(l.GetRemedy(), remedy)
}

// Merge combines the waits for processes of one workload that differ only in their end. It keeps the wait that ends
// last, and counts the others in it.
func Merge(all []Wait) (merged []Wait) {
	type kind struct {
		phase, gate, pod, workload, ends, why, command string
		consumer                                       uint64
	}
	index := map[kind]int{}
	for _, w := range all {
		k := kind{w.Phase, w.Gate, w.Row.GetPod(), w.Row.GetWorkload(), w.Row.GetEnds(), w.Why, w.Command, w.Consumer}
		if k.ends == wait.ByExpiry { // each reason has its own time
			k.why = ""
		}
		i, exists := index[k]
		if !exists || k.workload == "" {
			index[k] = len(merged)
			merged = append(merged, w)
			continue
		}
		others := merged[i].others + w.others + 1
		if w.Expected.After(merged[i].Expected) {
			merged[i] = w
		}
		merged[i].others = others
	}
	return merged
}

// About formats an estimate, no more precisely than is useful.
func About(d time.Duration) string { return "about " + health.Span(Rounded(d)) }

// Rounded returns the duration that About shows.
func Rounded(d time.Duration) time.Duration {
	unit := 5 * time.Second
	switch {
	case d > 2*time.Hour:
		unit = 10 * time.Minute
	case d > 3*time.Minute:
		unit = time.Minute
	case d > time.Minute:
		unit = 30 * time.Second
	}
	return max(unit, d.Round(unit))
}
