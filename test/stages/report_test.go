package main

import (
	"bytes"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	events, err := exec.Command("go", "test", "-json", "-vet=off", "-count=1",
		"./testdata/passes", "./testdata/fails", "./testdata/panics").Output()
	if err == nil {
		t.Fatal("the failing tests passed")
	}
	var out, log, summary strings.Builder
	var tests tally
	if err := report(bytes.NewReader(events), &out, &log, &summary, &tests); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]struct{ out, summary bool }{
		"testdata/passes":         {true, false},
		"log of a passing test":   {false, false},
		"context of a pass":       {false, false},
		"testdata/fails":          {true, true},
		"--- FAIL: TestFails/sub": {true, true},
		"first line":              {true, true},
		"last line":               {true, true},
		"a.txtar:1: no match":     {true, true},
		"second error":            {true, false},
		"log of a process":        {true, false},
		"cause on another node":   {true, true},
		"beyond the limit":        {true, false},
		"panic: in a goroutine":   {true, true},
		"panics_test.go":          {true, false},
	} {
		if !strings.Contains(log.String(), text) {
			t.Errorf("the log does not contain %q", text)
		}
		if got := strings.Contains(out.String(), text); got != want.out {
			t.Errorf("the output contains %q: %t, want %t", text, got, want.out)
		}
		if got := strings.Contains(summary.String(), text); got != want.summary {
			t.Errorf("the summary contains %q: %t, want %t", text, got, want.summary)
		}
	}
	if limit := summaryLines*summaryWidth + contextLines*len("    filler\n"); summary.Len() > limit {
		t.Errorf("the summary has %d bytes, want at most %d", summary.Len(), limit)
	}

	const data = "test/stages/testdata/"
	if !slices.Contains(tests.Passed, data+"passes TestPasses") || !slices.Contains(tests.Failed, data+"fails TestFails/sub") {
		t.Errorf("passed: %q, failed: %q", tests.Passed, tests.Failed)
	}
	if want := map[string]string{data + "passes TestSkips": "the reason"}; !maps.Equal(tests.Skipped, want) {
		t.Errorf("skipped: %q, want %q", tests.Skipped, want)
	}
}
