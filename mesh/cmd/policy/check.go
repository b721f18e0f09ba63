package policy

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/lint"
)

func checkCommand() *cobra.Command {
	f := &SourceFlags{checking: true}
	var format string
	var strict, ztunnel bool
	var ignore []string
	cmd := &cobra.Command{
		Use: "check FILE|DIR...", Short: "Validate policies and warn about likely mistakes",
		Args: cobra.ArbitraryArgs,
		Long: "Validates each policy with the same rules as the server and its webhook, then lints the valid ones\n" +
			"(docs/traffic/policy.md#lints). It also validates DestinationRules, ServiceEntries, WorkloadEntries and " +
			"Gateways, and\nwarns about each mesh kind and field that is not enforced. Exits with 1 if an object is " +
			"invalid, or with\n--strict if there is a warning.\n\n" +
			"Files that contain no policy are an error, so that a mistyped path does not pass; --allow-empty accepts " +
			"them.\nSome lints need workloads: give files that contain them, --kubeconfig or a server. Long " +
			"output is truncated,\nbut the totals include everything.",
		Example: "  chancery policy check policies/ workloads.yaml\n  chancery policy check --kubeconfig ~/.kube/config",
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, id := range ignore {
				if !slices.ContainsFunc(lint.Catalogue, func(l lint.Lint) bool { return l.ID == id }) {
					return fmt.Errorf("policy check: --ignore: unknown lint %q; see docs/traffic/policy.md#lints", id)
				}
			}
			f.Files = append(f.Files, args...)
			in, err := f.Load(cmd.Context())
			var r *report
			if err == nil {
				r, err = check(in, ztunnel, ignore)
			}
			if err != nil {
				return fmt.Errorf("policy check: %w", err)
			}
			return r.finish(cmd.OutOrStdout(), format, strict)
		},
	}
	f.Add(cmd)
	f.addKuma(cmd)
	cmd.Flags().BoolVar(&strict, "strict", false, "fail on warnings as well")
	cmd.Flags().BoolVar(&ztunnel, "ztunnel", false, "also warn about rules that ztunnel cannot express")
	cmd.Flags().StringArrayVar(&ignore, "ignore", nil, "ID of a lint to skip (repeatable)")
	completeFlag(cmd, "ignore", lintCompletions()...)
	AddFormat(cmd, &format)
	return cmd
}

// JSON output. Fields may be added but never changed.

// report is the result of `policy check`, and its JSON output. Fields may be added but never changed.
type report struct {
	Objects   int           `json:"policies"`
	Workloads int           `json:"workloads"`
	Errors    []problemJSON `json:"errors"`
	Warnings  []problemJSON `json:"warnings"`
	// The totals. Each list holds only the first maxListed entries.
	ErrorCount   int      `json:"errorCount"`
	WarningCount int      `json:"warningCount"`
	Notes        []string `json:"notes,omitempty"`
	// PassedOver lists the skipped documents of other kinds.
	PassedOver      []string `json:"passedOver,omitempty"`
	PassedOverCount int      `json:"passedOverCount,omitempty"`

	ignore []string // the lints of --ignore
}

// maxListed bounds each list of -o json.
const maxListed = 10_000

// fault reports an error.
func (r *report) fault(p problemJSON) {
	r.ErrorCount++
	if len(r.Errors) < maxListed {
		r.Errors = append(r.Errors, p)
	}
}

// faults reports the problems of an object as errors.
func (r *report) faults(source string, ref *policy.Ref, all []policy.Problem) {
	for _, p := range all {
		r.fault(problemJSON{Source: source, Object: ref, Field: p.Field, Message: p.Message})
	}
}

func (r *report) warn(p problemJSON) {
	if slices.Contains(r.ignore, p.Lint) {
		return
	}
	r.WarningCount++
	if len(r.Warnings) < maxListed {
		r.Warnings = append(r.Warnings, p)
	}
}

type problemJSON struct {
	// Lint is the ID; empty for an error.
	Lint    string      `json:"lint,omitempty"`
	Source  string      `json:"source,omitempty"` // file:line
	Object  *policy.Ref `json:"object,omitempty"`
	Field   string      `json:"field,omitempty"`
	Message string      `json:"message"`
}

// check collects the errors in an input's objects, and lints the valid ones. ignore lists the lints to skip.
func check(in *Input, ztunnel bool, ignore []string) (*report, error) {
	r := &report{Objects: len(in.policies.objects), Workloads: len(in.workloads.all), Notes: in.remarks.notes,
		ignore: ignore, Errors: []problemJSON{}, Warnings: []problemJSON{},
		PassedOver: in.Passed[:min(len(in.Passed), maxListed)], PassedOverCount: len(in.Passed)}
	if len(in.workloads.all) == 0 && len(in.policies.objects) > 0 {
		r.Notes = append(r.Notes,
			"no workloads were loaded: lints that need them were skipped (docs/traffic/policy.md#lints)")
	}
	settings := in.settings.Parser().LinkerdSettings()
	for _, one := range in.workloads.all {
		if edge := gateway.Of(one.Labels, one.IsIngress()); edge.Gateway {
			r.Notes = append(r.Notes, fmt.Sprintf("workload %s is a gateway: %s", one, edge.Describe()))
		}
		for _, why := range settings.Warnings(&one.Workload) {
			r.warn(problemJSON{Lint: lint.Reading, Source: one.Source,
				Message: fmt.Sprintf("workload %s: %s", one, why)})
		}
	}
	for _, one := range in.Wrong {
		r.fault(problemJSON{Source: one.At, Message: one.Message})
	}
	for _, o := range in.policies.objects {
		r.faults(o.Source, &o.Ref, o.Errors)
	}
	r.checkKuma(in)
	r.checkRegistry(in)
	r.checkServer(in)
	effective, statuses, err := in.attach().effectives(in.workloads.all)
	if err != nil {
		return nil, err
	}
	found := lint.Run(lint.Input{Mesh: in.settings.Mesh, Objects: in.policies.objects, Workloads: in.workloads.all,
		Effectives: effective, Statuses: statuses, Ztunnel: ztunnel})
	for _, f := range found {
		r.warn(problemJSON{f.ID, f.Source, &f.Ref, f.Field, f.Message})
	}
	return r, nil
}

// finish prints the report, and returns the error that sets the exit code.
func (r *report) finish(out io.Writer, format string, strict bool) error {
	if err := cli.Print(out, format, r, func(out io.Writer) { r.print(Printer{Out: out}) }); err != nil {
		return err
	}
	switch {
	case r.ErrorCount > 0:
		return cli.Exitf(failed, "policy check: %s", text.Count(r.ErrorCount, "error"))
	case strict && r.WarningCount > 0:
		return cli.Exitf(failed, "policy check: %s with --strict", text.Count(r.WarningCount, "warning"))
	}
	return nil
}

func (r *report) print(p Printer) {
	say := func(what string, x problemJSON) {
		s := what
		if x.Lint != "" {
			s += " " + x.Lint
		}
		at := x.Source
		if x.Object != nil {
			at += ": " + x.Object.String()
		}
		if x.Field != "" {
			at += ": " + x.Field
		}
		fmt.Fprintf(p.Out, "%s: %s: %s\n", process.Printable(at), cli.Paint(p.Out, what, s), process.Printable(x.Message))
	}
	p.First(r.ErrorCount, "errors", func(i int) { say("error", r.Errors[i]) })
	p.First(r.WarningCount, "warnings", func(i int) { say("warning", r.Warnings[i]) })
	p.Notes(r.Notes)
	over := ""
	if n := r.PassedOverCount; n > 0 {
		over = fmt.Sprintf("; %s skipped", text.Count(n, "other object"))
	}
	p.Line("%s, %s: %s, %s%s", text.Count(r.Objects, "policy"), text.Count(r.Workloads, "workload"),
		text.Count(r.ErrorCount, "error"), text.Count(r.WarningCount, "warning"), over)
}
