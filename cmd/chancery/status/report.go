package status

import (
	"fmt"
	"io"
	"math"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// Report is the result of status or doctor, with the methods that print it.
type Report adminstatus.Report

// NewReport sorts the findings, the worst first.
func NewReport(findings []checkup.Finding) *Report { return (*Report)(adminstatus.NewReport(findings)) }

// Err returns an error with the exit code of the worst finding, or nil if the severity is OK.
func (r *Report) Err(command string) error {
	if r.Severity == checkup.OK {
		return nil
	}
	return &cli.ExitError{Code: r.Severity.ExitCode(), Err: fmt.Errorf("%s: %d critical, %s", command,
		checkup.CountOf(r.Findings, checkup.Critical),
		human.Count(checkup.CountOf(r.Findings, checkup.Warning), "warning"))}
}

// PrintSummary prints the problems, and then the full state of the server if it is known.
func (r *Report) PrintSummary(out io.Writer) {
	r.PrintProblems(out)
	if r.CA != nil {
		fmt.Fprintln(out)
		summary{out, r.Installation}.print(r.CA)
		summary{out, r.Installation}.hierarchy(r.CA, math.MaxInt)
	}
}

// printBrief is PrintSummary with only the main rows of the state.
func (r *Report) printBrief(out io.Writer) {
	r.PrintProblems(out)
	if r.CA != nil {
		fmt.Fprintln(out)
		summary{out, r.Installation}.brief(r.CA)
		summary{out, r.Installation}.hierarchy(r.CA, adminstatus.BriefClusters)
	}
}

// PrintProblems prints the findings, worst first, and what is unknown, or that there are none. It adds the count of
// workloads, and any advice.
func (r *Report) PrintProblems(out io.Writer) {
	switch {
	case len(r.Findings) > 0:
	case len(r.Unknown) > 0:
		fmt.Fprintln(out, cli.Paint(out, "unknown", "No findings so far, but not everything could be checked."))
	default:
		fmt.Fprintln(out, cli.Paint(out, checkup.OK, "No problems found."))
	}
	r.PrintFindings(out)
	for _, what := range r.Unknown {
		cli.Row(out, cli.Paint(out, "unknown", "unknown   "), what)
	}
	if in := r.Installation; in != nil && in.Workloads != nil {
		cli.Row(out, "", in.Workloads.String())
	}
	for _, what := range r.Advice {
		cli.Row(out, "advice    ", what)
	}
}

// PrintFindings prints each finding with its meaning and remedy.
func (r *Report) PrintFindings(out io.Writer) {
	for _, f := range r.Findings {
		cli.Row(out, cli.Paint(out, f.Severity, fmt.Sprintf("%-8s  ", f.Severity)), f.ID+"  "+f.Subject+" "+f.Problem)
		cli.Row(out, "          means: ", cli.LinkDocs(f.Meaning))
		cli.Row(out, "          do:    ", cli.LinkDocs(f.Remedy))
	}
}
