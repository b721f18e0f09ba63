package policy

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
)

func testCommand() *cobra.Command {
	var format string
	var verbose, empty bool
	cmd := &cobra.Command{
		Use: "test FILE|DIR... [-v]", Short: "Check policies against their test assertions",
		Args: cobra.ArbitraryArgs,
		Long: "Reads PolicyTest documents (docs/traffic/policy.md#assertions), evaluates each request in them " +
			"against the policies that\nthey name, and reports those with an unexpected decision. Exits with 1 if an " +
			"assertion fails or cannot be\nevaluated.",
		Example: "  chancery policy test deploy/samples",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return fmt.Errorf("policy test: missing argument; usage: chancery policy test FILE|DIR... [-v]")
			}
			r, err := runTests(args, &standardInput{cmd: cmd}, empty, time.Now())
			if err != nil {
				return fmt.Errorf("policy test: %w", err)
			}
			return r.report(cmd.OutOrStdout(), format, verbose)
		},
	}
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "also print assertions that passed")
	addAllowEmpty(cmd, &empty)
	AddFormat(cmd, &format)
	return cmd
}

// JSON output. Fields may be added but never changed.

// testsJSON is the result of `policy test`, and its JSON output. Fields may be added but never changed.
type testsJSON struct {
	Passed int         `json:"passed"`
	Failed int         `json:"failed"`
	Tests  []*testJSON `json:"tests"`
	// Omitted counts the results that are not listed. At most 10,000 failed and 10,000 passed ones are listed.
	Omitted int `json:"omitted,omitempty"`
}

type testJSON struct {
	Name   string `json:"name"`
	Source string `json:"source"`
	// Error is why none of the test's assertions could be evaluated.
	Error   string       `json:"error,omitempty"`
	Passed  int          `json:"passed"`
	Failed  int          `json:"failed"`
	Results []resultJSON `json:"results"`
	Notes   []string     `json:"notes,omitempty"`
}

type resultJSON struct {
	Assertion int             `json:"assertion"`
	Name      string          `json:"name,omitempty"`
	Request   string          `json:"request"`
	Passed    bool            `json:"passed"`
	Problem   string          `json:"problem,omitempty"`
	Decision  policy.Decision `json:"decision"`
	Why       string          `json:"why"`
}

// runTests reads the tests in args and evaluates them. empty accepts tests whose files have no policy.
func runTests(args []string, stdin *standardInput, empty bool, now time.Time) (*testsJSON, error) {
	in := newInput(stdin, false)
	for _, name := range args {
		if err := in.Read(name, OnlyTests); err != nil {
			return nil, err
		}
	}
	if err := in.Invalid(); err != nil {
		return nil, err
	}
	if len(in.Tests) == 0 {
		return nil, fmt.Errorf("no %s document found in %s; see docs/traffic/policy.md#assertions for the format",
			assert.Kind, strings.Join(args[:min(len(args), 5)], ", "))
	}
	all := &testsJSON{Tests: []*testJSON{}}
	var last *subject // reused, because consecutive tests usually name the same files
	for _, t := range in.Tests {
		if last == nil || !last.serves(t) {
			last = loadSubject(t, stdin, empty)
		}
		one := &testJSON{Name: t.Metadata.Name, Source: t.Source, Results: []resultJSON{}}
		if err := all.run(one, t, last, now); err != nil {
			one.Error = err.Error()
			all.Failed++
		}
		all.Tests = append(all.Tests, one)
	}
	return all, nil
}

// run evaluates test t against s, stores its results in j, and adds them to the totals.
func (r *testsJSON) run(j *testJSON, t *assert.Test, s *subject, now time.Time) error {
	if s.err != nil {
		return s.err
	}
	j.Notes = s.input.remarks.notes
	decided, err := s.decide(t, now)
	if err != nil {
		return err
	}
	for _, d := range decided {
		problem := d.Case.Assertion.Problem(d.Decision)
		kept := r.Passed // how many results with this outcome came before
		if problem == "" {
			j.Passed++
			r.Passed++
		} else {
			kept = r.Failed
			j.Failed++
			r.Failed++
		}
		if kept >= maxListed {
			r.Omitted++
			continue
		}
		j.Results = append(j.Results, resultJSON{Assertion: d.Case.Index, Name: d.Case.Assertion.Name,
			Request: describe(d.Case), Passed: problem == "", Problem: problem, Decision: d.Decision, Why: d.Why})
	}
	return nil
}

// describe formats a case for output.
func describe(c assert.Case) string {
	from := assert.PeerName(c.Query.Peer)
	what := string(c.Query.Capability) + " connection"
	if r := c.Query.Request; r != nil {
		what = r.Method + " " + r.Path
	}
	return fmt.Sprintf("%s from %s to %s:%d", what, from, c.Workload, c.Query.Destination.Port())
}

func (r *testsJSON) report(out io.Writer, format string, verbose bool) error {
	if err := cli.Print(out, format, r, func(out io.Writer) { r.print(Printer{Out: out}, verbose) }); err != nil {
		return err
	}
	if r.Failed > 0 {
		return cli.Exitf(failed, "policy test: %d of %d failed", r.Failed, r.Failed+r.Passed)
	}
	return nil
}

func (r *testsJSON) print(p Printer, verbose bool) {
	for _, t := range r.Tests {
		switch {
		case t.Error != "":
			p.judged("failed", "FAILED", "  %s (%s): %s", t.Name, t.Source, t.Error)
		case t.Failed > 0:
			p.judged("failed", "FAILED", "  %s (%s): %d of %d", t.Name, t.Source, t.Failed, t.Failed+t.Passed)
		default:
			p.judged("passed", "passed", "  %s (%s): %d", t.Name, t.Source, t.Passed)
		}
		p.Notes(t.Notes)
		shown := 0
		for _, one := range t.Results {
			if one.Passed && !verbose {
				continue
			}
			shown++
			if shown > Shown {
				continue
			}
			name := ""
			if one.Name != "" {
				name = " (" + one.Name + ")"
			}
			if one.Passed {
				p.Line("  assertions[%d]%s: %s: %s: %s", one.Assertion, name, one.Request,
					assert.OutcomeText(one.Decision.Outcome), one.Why)
				continue
			}
			p.Line("  assertions[%d]%s: %s: %s", one.Assertion, name, one.Request, one.Problem)
			p.Line("    %s", one.Why)
		}
		if shown > Shown {
			p.Line("  and %d more; see -o json", shown-Shown)
		}
	}
	if r.Omitted > 0 && (verbose || r.Failed > maxListed) {
		p.Line("%s counted but not listed", text.Phrase(r.Omitted, "result is", "results are"))
	}
	p.Line("%d passed, %d failed", r.Passed, r.Failed)
}
