package status

import (
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// Report is the result of status or doctor, with the methods that print it.
type Report status.Report

// NewReport sorts the findings, the worst first.
func NewReport(findings []health.Finding) *Report { return (*Report)(status.NewReport(findings)) }

// Err returns an error with the exit code of the worst finding, or nil if the severity is OK.
func (r *Report) Err(command string) error {
	if r.Severity == health.OK {
		return nil
	}
	return cli.Exitf(r.Severity.ExitCode(), "%s: %d critical, %s", command,
		health.CountOf(r.Findings, health.Critical),
		text.Count(health.CountOf(r.Findings, health.Warning), "warning"))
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
		summary{out, r.Installation}.hierarchy(r.CA, status.BriefClusters)
	}
}

// PrintProblems prints the findings, worst first, and what is unknown, or that there are none. It adds the counts of
// workloads and Secrets, and any advice.
func (r *Report) PrintProblems(out io.Writer) {
	switch {
	case len(r.Findings) > 0:
	case len(r.Unknown) > 0:
		fmt.Fprintln(out, cli.Paint(out, "unknown", "No findings so far, but not everything could be checked."))
	default:
		fmt.Fprintln(out, cli.Paint(out, health.OK, "No problems found."))
	}
	r.PrintFindings(out)
	for _, what := range r.Unknown {
		cli.Row(out, cli.Paint(out, "unknown", "unknown   "), what)
	}
	if in := r.Installation; in != nil && in.Workloads != nil {
		cli.Row(out, "", in.Workloads.String())
	}
	if in := r.Installation; in != nil && in.Secrets != nil {
		cli.Row(out, "", in.Secrets.String())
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

// shortID is how many characters of a key ID the brief summary shows, as the console does.
const shortID = 12

// brief prints at most ten rows, whatever the size of the installation. It omits no problem, because every failure
// in a state is also a finding or is listed as unknown.
func (w summary) brief(s *health.State) {
	if answers := w.answers(); answers != "" {
		w.row("replicas", "%s", answers)
	} else {
		w.server(s)
	}
	w.row("trust domain", "%s", s.TrustDomain)
	for _, kind := range []string{health.KindRoot, health.KindIssuer} {
		inUse := func(c health.Certificate) bool { return c.Kind == kind && c.InUse }
		if i := slices.IndexFunc(s.Certs, inUse); i >= 0 {
			c := &s.Certs[i]
			w.row(kind, "%s, %s", text.Clip(c.ID, shortID), expiry(c))
		}
	}
	if s.Rotation != nil {
		w.rotation(s.Time, s.Rotation)
	} else {
		w.row("rotation", "none in progress")
	}
	w.agents(s)
	if r, where := w.requests(s); r != nil {
		if w.all != nil && w.all.Secrets != nil {
			where += "; only SVIDs, not Secrets"
		}
		w.row("requests", "%d issued and %d refused %s%s", r.Issued.Hour, r.Refused.Hour, w.period(s), where)
	}
}

// period names the time that the hourly counts cover.
func (w summary) period(s *health.State) string {
	if w.all != nil && w.all.Period != "" {
		return w.all.Period
	}
	return status.Period(s)
}

func expiry(c *health.Certificate) string {
	if c.SecondsLeft < 0 {
		return "EXPIRED " + text.Time(c.NotAfter)
	}
	return "expires " + text.Time(c.NotAfter) + ", " + health.Span(time.Duration(c.SecondsLeft)*time.Second) + " left"
}
