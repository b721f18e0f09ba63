package status

import (
	"fmt"
	"io"
	"slices"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/process"
)

// Report is what status and doctor print as JSON. Its shape is stable: fields are added, never changed.
type Report struct {
	Severity checkup.Severity  `json:"severity"` // the worst of the findings
	Findings []checkup.Finding `json:"findings"`
	// Complete is true if everything was checked. Unknown lists what was not, or has not settled, and is no finding.
	Complete bool           `json:"complete"`
	Unknown  []string       `json:"unknown"`
	Checked  []string       `json:"checked,omitempty"` // the checks that doctor ran
	CA       *checkup.State `json:"ca,omitempty"`      // absent if unknown
	Agent    any            `json:"agent,omitempty"`   // set by doctor for an agent

	Installation *adminstatus.Installation `json:"installation,omitempty"` // absent if no server answered
}

// NewReport sorts the findings, the worst first.
func NewReport(findings []checkup.Finding) *Report {
	if findings == nil {
		findings = []checkup.Finding{}
	}
	checkup.Sort(findings)
	unchecked := slices.ContainsFunc(findings, func(f checkup.Finding) bool {
		return slices.Contains([]string{"unchecked", "server.down", "server.silent", "replica.unreachable"}, f.ID)
	})
	return &Report{Severity: checkup.Worst(findings), Findings: findings, Complete: !unchecked, Unknown: []string{}}
}

// AddUnknown records what was not checked. It does not change the severity.
func (r *Report) AddUnknown(what ...string) {
	r.Unknown = append(r.Unknown, what...)
	r.Complete = r.Complete && len(what) == 0
}

// Err returns an error with the exit code of the worst finding, or nil if the severity is OK.
func (r *Report) Err(command string) error {
	if r.Severity == checkup.OK {
		return nil
	}
	return &cli.ExitError{Code: r.Severity.ExitCode(), Err: fmt.Errorf("%s: %d critical, %d warnings", command,
		checkup.CountOf(r.Findings, checkup.Critical), checkup.CountOf(r.Findings, checkup.Warning))}
}

// PrintSummary prints the findings, worst first, what is unknown, and then the state of the server if it is known.
func (r *Report) PrintSummary(out io.Writer) {
	switch {
	case len(r.Findings) > 0:
	case len(r.Unknown) > 0:
		fmt.Fprintln(out, "No findings so far, but not everything could be checked.")
	default:
		fmt.Fprintln(out, "No problems found.")
	}
	r.PrintFindings(out)
	for _, what := range r.Unknown {
		fmt.Fprintf(out, "%-8s  %s\n", "unknown", process.Printable(what))
	}
	if r.CA != nil {
		fmt.Fprintln(out)
		summary{out, r.Installation}.print(r.CA)
	}
}

// PrintFindings prints each finding with its meaning and remedy.
func (r *Report) PrintFindings(out io.Writer) {
	for _, f := range r.Findings {
		fmt.Fprintf(out, "%-8s  %s  %s %s\n", f.Severity, f.ID, process.Printable(f.Subject),
			process.Printable(f.Problem))
		fmt.Fprintf(out, "          means: %s\n", f.Meaning)
		fmt.Fprintf(out, "          do:    %s\n", f.Remedy)
	}
}
