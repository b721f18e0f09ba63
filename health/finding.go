package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Severity is how bad a finding is.
type Severity string

// The severities.
const (
	Unknown  Severity = "unknown" // a check cannot tell yet; reports list it apart, and it changes no exit code
	OK       Severity = "ok"
	Warning  Severity = "warning"  // nothing is failing, but action is needed
	Critical Severity = "critical" // something is failing, or soon will
)

// CriticalIf returns Critical or Warning.
func CriticalIf(critical bool) Severity {
	if critical {
		return Critical
	}
	return Warning
}

// rank orders severities from 0 to 2. Unknown ranks as OK.
func (s Severity) rank() int { return max(0, slices.Index([]Severity{OK, Warning, Critical}, s)) }

// ExitCode returns the exit code of status and doctor. Code 1 is reserved for a command that failed.
func (s Severity) ExitCode() int { return [...]int{0, 2, 3}[s.rank()] }

// Finding is a problem, or something that a check could not tell.
type Finding struct {
	ID       string   `json:"id"` // stable; see the catalogue
	Severity Severity `json:"severity"`
	Subject  string   `json:"subject"` // such as a certificate, key, file or cluster
	Problem  string   `json:"problem"`
	Meaning  string   `json:"meaning"`
	Remedy   string   `json:"remedy"`
	Cause    string   `json:"-"` // the cases that Problem lists, if it lists any
}

// Check examines a part of the server, and returns nothing if all is well. It must not block.
type Check = func() []Finding

// Found returns a finding from the catalogue. The subject and the problem form a sentence.
func Found(id string, s Severity, subject, problem string, args ...any) Finding {
	e := entry(id)
	return Finding{id, s, subject, OneLine(fmt.Sprintf(problem, args...)), e.Meaning, e.Remedy, ""}
}

// Limits on the cases of one finding.
const maxCases, maxCasesText = 10, 3000

// List returns one finding with the problem "PREDICATE: CASE; CASE", for the first few cases. It returns nothing if
// there are no cases.
func List(id string, s Severity, subject, predicate string, cases ...string) []Finding {
	cause := text.Shorten(strings.Join(text.First(cases, maxCases), "; "), maxCasesText)
	if cause == "" {
		return nil
	}
	f := Found(id, s, subject, "%s: %s", predicate, cause)
	f.Cause = cause
	return []Finding{f}
}

// Warn returns the finding of List, with the severity Warning.
func Warn(id, subject, predicate string, cases ...string) []Finding {
	return List(id, Warning, subject, predicate, cases...)
}

// WithRemedy replaces the catalogue's remedy, unless remedy is empty.
func (f Finding) WithRemedy(remedy string) Finding {
	f.Remedy = cmp.Or(remedy, f.Remedy)
	return f
}

// OwnRemedy returns the remedy if it is not the catalogue's, or else "".
func (f Finding) OwnRemedy() string {
	if f.Remedy == entry(f.ID).Remedy {
		return ""
	}
	return f.Remedy
}

// Sentence joins the subject and the problem.
func (f Finding) Sentence() string { return strings.TrimSpace(f.Subject + " " + f.Problem) }

// OneLine joins the lines of a multi-line error with semicolons.
func OneLine(s string) string { return strings.ReplaceAll(strings.TrimRight(s, "\n"), "\n", "; ") }

// Unchecked returns the finding for a check that could not run.
func Unchecked(what string, why error) Finding {
	return Found("unchecked", Warning, what, "could not be checked: %v", why)
}

// Sort orders findings by severity, the worst first. It is stable.
func Sort(all []Finding) {
	slices.SortStableFunc(all, func(a, b Finding) int { return cmp.Compare(b.Severity.rank(), a.Severity.rank()) })
}

// Worst returns the highest severity of the findings.
func Worst(all []Finding) Severity {
	worst := OK
	for _, f := range all {
		if f.Severity.rank() > worst.rank() {
			worst = f.Severity
		}
	}
	return worst
}

// CountOf returns the number of findings with a severity.
func CountOf(all []Finding, s Severity) int {
	return collect.Count(all, func(f Finding) bool { return f.Severity == s })
}
