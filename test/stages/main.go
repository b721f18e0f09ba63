// Stages runs the project's checks and benchmarks, which table.go divides into stages. The Makefile sets its
// environment.
//
// Usage:
//
//	stages run NAME...     runs these stages or suites, up to the first stage that fails
//	stages finish NAME...  runs those that have not passed with their present hash, also after a failure
//	stages table NAME...   prints the table of results
//	stages check NAME...   does so too, and fails unless all have passed
//	stages list NAME...    prints each stage's name and hash as JSON, for a matrix of hosted jobs
//
// The suites are quick, ci, full and bench; each of the first three includes those before it. A name with "-" in front
// leaves a stage out.
//
// Each run of a stage leaves a result and a log in $CHANCERY_RESULTS, under a hash of what the stage depends on. A pass
// counts for as long as that hash holds, on any machine to which the result is copied.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := start(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "stages:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context, args []string) error {
	results := os.Getenv("CHANCERY_RESULTS")
	if len(args) < 2 || results == "" {
		return errors.New("name a stage through make, as in `make stage STAGE=e2e`; `make stages` lists them")
	}
	if err := os.MkdirAll(results, 0o755); err != nil {
		return err
	}
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	tree, err := readTree(os.DirFS(root))
	if err != nil {
		return err
	}
	r := &runner{root: root, tree: tree, stages: stages, results: store(results), out: os.Stdout}
	r.linked, err = filepath.Abs(filepath.Join(os.Getenv("CHANCERY_TOOLS"), ".linked"))
	if err != nil {
		return err
	}
	return r.do(ctx, args[0], args[1:])
}

func (r *runner) do(ctx context.Context, verb string, names []string) error {
	selected, err := choose(r.stages, names)
	if err != nil {
		return err
	}
	rows, err := r.rows(selected)
	if err != nil {
		return err
	}
	switch verb {
	case "list":
		return json.NewEncoder(r.out).Encode(rows)
	case "table":
		r.printTable(rows)
		return nil
	case "check":
		return r.conclude(rows, true)
	case "finish":
		selected = nil
		for _, row := range rows {
			if !row.passed() {
				selected = append(selected, row.stage)
			}
		}
	case "run":
		for i := range rows {
			rows[i].result = nil // a stage that is stopped must not show an earlier pass
		}
	default:
		return fmt.Errorf("unknown command %q; there are run, finish, table, check and list", verb)
	}

	r.failFast = verb == "run"
	started := time.Now()
	jobs, err := r.run(ctx, selected)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		i := slices.IndexFunc(rows, func(row row) bool { return row.Stage == j.Name })
		rows[i].result = &j.result
		rows[i].summary = j.summary.String()
	}
	fmt.Fprintf(r.out, "\nRan %d of %d stages in %s.\n", len(jobs), len(rows), clock(time.Since(started)))
	return r.conclude(rows, verb == "finish")
}

// suites are in the order in which they include each other. The suite bench stands alone.
var suites = []string{"quick", "ci", "full"}

func (s stage) in(name string) bool {
	own := slices.Index(suites, s.Suite)
	return name == s.Name || name == s.Suite || (own >= 0 && own < slices.Index(suites, name))
}

// choose returns the named stages and those of the named suites, in the order of the table.
func choose(all []stage, names []string) (chosen []stage, err error) {
	for _, name := range names {
		if !slices.ContainsFunc(all, func(s stage) bool { return s.in(strings.TrimPrefix(name, "-")) }) {
			return nil, fmt.Errorf("no stage or suite is named %q; `make stages` lists them", name)
		}
	}
	for _, s := range all {
		in := false
		for _, name := range names {
			if name, left := strings.CutPrefix(name, "-"); s.in(name) {
				in = !left
			}
		}
		if in {
			chosen = append(chosen, s)
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("%q selects no stage", strings.Join(names, " "))
	}
	return chosen, nil
}
