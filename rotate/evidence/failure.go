package evidence

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// Failure is a program of a connected agent that fails to use its SVID or roots.
type Failure struct {
	Laggard        // Process names the program, and Why completes a sentence about it
	Kind    string // see syncwire.Failures
	since   time.Time
}

// String says where the program is, and what it does.
func (f Failure) String() string {
	where := f.Name
	switch {
	case f.Pod != "":
		where = "pod " + f.Pod
	case f.Machine != "":
		where = "machine " + f.Machine
	}
	return fmt.Sprintf("%s %s (%s)", f.Process, f.Why, where)
}

// RefusesNewChain reports whether the program only refuses a chain under which nothing is issued yet.
func (f Failure) RefusesNewChain() bool {
	return f.Kind == syncwire.FailedProbe && strings.HasPrefix(f.Why, syncwire.RefusesNewChain)
}

// failuresOf returns the failing programs of a connected agent.
func failuresOf(e *entry) []Failure {
	return programsIn(e, func(p program) bool { return p.failure != "" })
}

// programsIn returns the matching programs of a connected agent.
func programsIn(e *entry, match func(program) bool) (all []Failure) {
	for _, x := range e.agent.reports {
		for _, p := range x.watched {
			if x.stream != nil && match(p) {
				f := Failure{locate(e, Laggard{Name: e.displayName(), Connected: true}), p.failure, p.since}
				f.Process = p.name
				f.Why = p.why
				f.Pod = cmp.Or(p.pod, f.Pod)
				all = append(all, f)
			}
		}
	}
	return all
}

// newestFailure keeps the failure that began last.
type newestFailure struct{ Failure }

func (n *newestFailure) add(all []Failure) {
	for _, f := range all {
		tied := !f.since.IsZero() && f.since.Equal(n.since)
		if f.since.After(n.since) || (tied && f.String() < n.String()) {
			n.Failure = f
		}
	}
}

// record returns statusrecord.Evidence.Failure: the Unix time at which the failure began, a space, and its description.
func (n *newestFailure) record() string {
	if n.since.IsZero() {
		return ""
	}
	return shorten(fmt.Sprint(n.since.Unix(), " ", strings.Join(strings.Fields(n.String()), " ")), statusrecord.MaxWhy)
}
