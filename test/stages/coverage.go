package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

// unassigned describes each test that no stage runs whole, in its ordinary form or in its long one, and each pattern
// that selects no test.
func unassigned(t *tree, stages []stage) (problems []string) {
	for _, dir := range t.dirs() {
		p := t.packages[dir]
		if p.readsFull {
			problems = append(problems, dir+" asks for the long form outside its test files, where no stage sees that")
		}
		for _, test := range p.tests {
			if !anyStep(stages, func(_ stage, s step) bool {
				_, all := s.runs(test, test.name)
				return all && !(s.Short && (test.shortens || s.Race)) && (s.Long || !test.long)
			}) {
				problems = append(problems, fmt.Sprint(test, " is in no stage"))
			}
		}
	}
	for _, stage := range stages {
		for _, s := range stage.Steps {
			if s.Command == "" && len(s.tests(t)) == 0 {
				problems = append(problems, "a step of the stage "+stage.Name+" selects no test")
			}
			for _, pattern := range slices.Concat(s.Only, s.Except) {
				if len(step{Packages: s.Packages, Only: []string{pattern}, Tags: s.Tags, Race: s.Race}.tests(t)) == 0 {
					problems = append(problems, fmt.Sprintf("the stage %s names %s, which is no test", stage.Name, pattern))
				}
			}
		}
	}
	return problems
}

func anyStep(stages []stage, holds func(stage, step) bool) bool {
	return slices.ContainsFunc(stages, func(stage stage) bool {
		return slices.ContainsFunc(stage.Steps, func(s step) bool { return holds(stage, s) })
	})
}

// neededTool returns the tool for lack of which a stage skipped a test, or "".
func neededTool(reason string) string {
	_, tool, _ := strings.Cut(reason, process.OtherStage)
	return tool
}

// abandoned describes each test that a stage skipped for lack of a tool, and that no stage with that tool runs. The
// source does not show which tools a test needs, so this is checked after each run.
func abandoned(t *tree, stages []stage, skipped map[string]string) (problems []string) {
	for _, id := range slices.Sorted(maps.Keys(skipped)) {
		tool := neededTool(skipped[id])
		if tool != "" && !anyStep(stages, func(stage stage, s step) bool {
			dir, name, _ := strings.Cut(id, " ")
			return slices.Contains(stage.Tools, tool) && !s.Short && slices.ContainsFunc(s.tests(t), func(test *test) bool {
				_, all := s.runs(test, name)
				return all && (s.Long || !test.long) && test.dir == dir && strings.HasPrefix(name+"/", test.name+"/")
			})
		}) {
			problems = append(problems, fmt.Sprintf("%s needs the tool %s, and is in no stage that has it", id, tool))
		}
	}
	return problems
}

// skippedEverywhere returns the tests that no stage passed, with a reason that a stage gave. It prefers the reason from
// a stage that had the test's tools.
func skippedEverywhere(results []*result) map[string]string {
	skipped := map[string]string{}
	for _, r := range results {
		for id, reason := range r.Skipped {
			if known, ok := skipped[id]; !ok || postponed(known) {
				skipped[id] = reason
			}
		}
	}
	for _, r := range results {
		for _, id := range r.Passed {
			delete(skipped, id)
		}
	}
	return skipped
}

// postponed reports whether a test was skipped because another stage is meant to run it.
func postponed(reason string) bool {
	return neededTool(reason) != "" || strings.Contains(reason, "-short") || strings.Contains(reason, "CHANCERY_FULL")
}
