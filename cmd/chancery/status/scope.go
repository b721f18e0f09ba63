package status

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
)

// runScoped prints the status for a scoped admin, who may see only the machines and pods of its own scopes. It runs the
// checks of `chancery why` on each, and turns their problems into findings.
func runScoped(ctx context.Context, address, format string, out io.Writer, checks []why.Extension) error {
	replicas, err := client.DialReplicas(ctx, address)
	if err != nil {
		return fmt.Errorf("status: %w", err)
	}
	defer replicas.Close()
	workloads, unknown, err := why.RunScope(ctx, replicas, checks)
	if err != nil {
		return fmt.Errorf("status: %w", err)
	}
	var findings []health.Finding
	var programs []string
	for _, w := range workloads {
		if w.Verdict == why.Incomplete {
			unknown = append(unknown, w.Summary)
		}
		for _, c := range w.Checks {
			if c.Status == why.Problem {
				f := health.Found("scope.unhealthy", health.Warning, w.Subject, "has a problem: %s", c.Text)
				f.Remedy = cmp.Or(c.Fix, f.Remedy)
				findings = append(findings, f)
			} else if c.Name == "program" || c.Name == "rotation" {
				programs = append(programs, w.Subject+": "+c.Text)
			}
		}
	}
	r := NewReport(findings)
	(*status.Report)(r).AddUnknown(unknown...)
	if format == "json" {
		err = process.WriteJSON(out, struct {
			*Report
			Workloads []why.Report `json:"workloads"`
		}{r, workloads})
	} else {
		r.PrintProblems(out)
		_, err = fmt.Fprintf(out, "\nChecked only your scope: its machines, and its pods with a valid SVID (%d in all).\n",
			len(workloads))
		for _, program := range programs {
			cli.Row(out, "", program)
		}
	}
	return cmp.Or(err, r.Err("status"))
}
