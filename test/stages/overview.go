package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// row is a stage with its present hash, and the result under that hash. Its JSON is an entry of a job matrix.
type row struct {
	Stage string `json:"stage"`
	Hash  string `json:"hash"`

	stage   stage
	result  *result // nil if there is none
	summary string  // of the failures, if this process ran the stage
}

func (r row) passed() bool { return r.result != nil && r.result.Outcome == passed }

func (r *runner) rows(stages []stage) (rows []row, err error) {
	for _, s := range stages {
		row := row{Stage: s.Name, stage: s}
		row.Hash, err = r.hash(s)
		if err != nil {
			return nil, err
		}
		row.result, err = r.results.load(s.Name, row.Hash)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// conclude prints the table and the failures. It returns an error if a stage failed or, with strict, did not pass.
func (r *runner) conclude(rows []row, strict bool) error {
	r.printTable(rows)
	var results []*result
	var open []string
	for _, row := range rows {
		if row.result != nil {
			results = append(results, row.result)
		}
		hasFailed := row.result != nil && row.result.Outcome == failed
		if hasFailed || (strict && !row.passed()) {
			open = append(open, row.Stage)
		}
	}
	skipped := skippedEverywhere(results)
	var err error
	if r.haveAllTests(rows) {
		err = r.printSkipped(skipped)
	}
	passes := map[string]bool{}
	failures := 0
	for _, result := range results {
		failures += len(result.Failed)
		for _, id := range result.Passed {
			passes[id] = true
		}
	}
	if len(passes)+failures+len(skipped) > 0 {
		fmt.Fprintf(r.out, "\ntests: %d passed, %d failed, %d skipped\n", len(passes), failures, len(skipped))
	}
	for _, row := range rows {
		fmt.Fprint(r.out, row.summary)
	}
	if len(open) > 0 {
		return errors.Join(err, fmt.Errorf("not passed: %s", strings.Join(open, ", ")))
	}
	return err
}

func (r *runner) printTable(rows []row) {
	w := tabwriter.NewWriter(r.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\nSTAGE\tRESULT\tTIME\tCPU\tSET-UP\tFINISHED (UTC)\tHASH\tCOVERS")
	var notes []string
	for _, row := range rows {
		state := "not run\t\t\t\t"
		if result := row.result; result != nil {
			state = fmt.Sprintf("%s\t%s\t%s\t%s\t%s", result.Outcome, clock(result.Duration), clock(result.CPU),
				clock(result.SetUp), result.Finished.UTC().Format("2006-01-02 15:04"))
			if result.Outcome == partial {
				notes = append(notes, fmt.Sprintf("The stage %s does not count as passed: %s.", row.Stage, result.Note))
			}
			if result.Duration > stageLimit+row.stage.Steps[0].Overtime {
				notes = append(notes, fmt.Sprintf("The stage %s took more than %d minutes; split it.",
					row.Stage, stageLimit/time.Minute))
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%.8s\t%s\n", row.Stage, state, row.Hash, row.stage.covers)
	}
	w.Flush()
	for _, note := range notes {
		fmt.Fprintln(r.out, note)
	}
}

// haveAllTests reports whether the rows have a pass of every stage of the suite full.
func (r *runner) haveAllTests(rows []row) bool {
	return !slices.ContainsFunc(r.stages, func(s stage) bool {
		return s.in("full") && !slices.ContainsFunc(rows, func(row row) bool { return row.Stage == s.Name && row.passed() })
	})
}

// printSkipped lists the tests that need something that no stage provides, such as a cloud account. It is an error if
// a test was left to another stage by every stage.
func (r *runner) printSkipped(skipped map[string]string) (err error) {
	if len(skipped) > 0 {
		fmt.Fprintln(r.out, "\nSkipped in every stage:")
	}
	for _, id := range slices.Sorted(maps.Keys(skipped)) {
		fmt.Fprintf(r.out, "  %s: %s\n", id, skipped[id])
		if postponed(skipped[id]) {
			err = errors.Join(err, fmt.Errorf("%s ran in no stage", id))
		}
	}
	return err
}
