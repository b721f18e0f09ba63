package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// Each test is repeated for about repeatFor seconds, by the first of repeatCounts that fits, and at least by the last.
const repeatFor = 1.0

var repeatCounts = []int{300, 100, 30, 10, 3}

// byRepeatCount groups top-level tests by how often they are repeated. Namesakes in several packages count as the
// slowest of them, because one -run selects them all.
func byRepeatCount(seconds map[string]float64) map[int][]string {
	slowest := map[string]float64{}
	for id, took := range seconds {
		_, name, _ := strings.Cut(id, " ")
		name, _, _ = strings.Cut(name, "/") // a test's own time omits its parallel subtests
		slowest[name] = max(slowest[name], took)
	}
	groups := map[int][]string{}
	for _, name := range slices.Sorted(maps.Keys(slowest)) {
		count := repeatCounts[len(repeatCounts)-1]
		if i := slices.IndexFunc(repeatCounts, func(n int) bool { return float64(n)*slowest[name] <= repeatFor }); i >= 0 {
			count = repeatCounts[i]
		}
		groups[count] = append(groups[count], name)
	}
	return groups
}

// repeat runs a step's tests once to time them, and then many times beside a busy loop. That finds the tests that
// depend on luck or on an idle machine.
func (r *runner) repeat(ctx context.Context, j *job, s step, log io.Writer) error {
	err := r.test(ctx, j, s, log, ".", with(s.packagesByModule(r.tree)["."], "-count=1"))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for ctx.Err() == nil {
		}
	}()
	logged := *r
	logged.out = io.MultiWriter(r.out, log) // the log gets only the failures, with their seeds
	groups := byRepeatCount(j.seconds)
	for _, count := range repeatCounts {
		if groups[count] == nil {
			continue
		}
		// A test binary keeps only one compiled pattern, so with several it would compile them all for each test.
		s.Only = []string{strings.Join(groups[count], "|")}
		s.Except = nil
		fmt.Fprintf(logged.out, "repeating %d tests %d times\n", len(groups[count]), count)
		args := with(s.packagesByModule(r.tree)["."], fmt.Sprint("-count=", count))
		passed := j.Passed
		err = errors.Join(err, logged.test(ctx, j, s, io.Discard, ".", args))
		j.Passed = passed
	}
	return err
}
