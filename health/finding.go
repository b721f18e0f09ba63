package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// Severity is how bad a finding is.
type Severity string

// The severities.
const (
	OK       Severity = "ok"
	Warning  Severity = "warning"  // nothing is failing, but action is needed
	Critical Severity = "critical" // something is failing, or soon will
)

func (s Severity) rank() int { return slices.Index([]Severity{OK, Warning, Critical}, s) }

// ExitCode returns the exit code of status and doctor. Code 1 is reserved for a command that failed.
func (s Severity) ExitCode() int { return [...]int{0, 2, 3}[s.rank()] }

// Finding is a problem, or a check that could not run.
type Finding struct {
	ID       string   `json:"id"` // stable; see the catalogue
	Severity Severity `json:"severity"`
	Subject  string   `json:"subject"` // such as a certificate, key, file or cluster
	Problem  string   `json:"problem"`
	Meaning  string   `json:"meaning"`
	Remedy   string   `json:"remedy"`
}

// Found returns a finding from the catalogue. The subject and the problem form a sentence.
func Found(id string, s Severity, subject, problem string, args ...any) Finding {
	e, ok := entry(id)
	if !ok {
		panic("checkup: there is no finding " + id) // a test makes each
	}
	return Finding{id, s, subject, OneLine(fmt.Sprintf(problem, args...)), e.Meaning, e.Remedy}
}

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
