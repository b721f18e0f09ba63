package status

import (
	"fmt"
	"io"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/process"
)

// Report is what status and doctor print as JSON. Its shape is stable: fields are added, never changed.
type Report struct {
	Severity checkup.Severity  `json:"severity"` // the worst of the findings
	Findings []checkup.Finding `json:"findings"`
	Checked  []string          `json:"checked,omitempty"` // the checks that doctor ran
	CA       *checkup.State    `json:"ca,omitempty"`      // absent if unknown
	Agent    any               `json:"agent,omitempty"`   // set by doctor for an agent
}

// NewReport sorts the findings, the worst first.
func NewReport(findings []checkup.Finding) *Report {
	if findings == nil {
		findings = []checkup.Finding{}
	}
	checkup.Sort(findings)
	return &Report{Severity: checkup.Worst(findings), Findings: findings}
}

// Err returns an error with the exit code of the worst finding, or nil if the severity is OK.
func (r *Report) Err(command string) error {
	if r.Severity == checkup.OK {
		return nil
	}
	return &cli.ExitError{Code: r.Severity.ExitCode(), Err: fmt.Errorf("%s: %d critical, %d warnings", command,
		checkup.CountOf(r.Findings, checkup.Critical), checkup.CountOf(r.Findings, checkup.Warning))}
}

// PrintSummary prints the findings, worst first, and then the state of the server if it is known.
func (r *Report) PrintSummary(out io.Writer) {
	if len(r.Findings) == 0 {
		fmt.Fprintln(out, "No problems found.")
	}
	r.PrintFindings(out)
	if r.CA != nil {
		fmt.Fprintln(out)
		Print(out, r.CA)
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
