package main

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	events, err := exec.Command("go", "test", "-json", "-vet=off", "-count=1",
		"./testdata/passes", "./testdata/fails", "./testdata/panics").Output()
	if err == nil {
		t.Fatal("the failing tests passed")
	}
	for _, verbose := range []bool{false, true} {
		var out, summary strings.Builder
		if err := report(bytes.NewReader(events), &out, &summary, verbose); err != nil {
			t.Fatal(err)
		}
		for text, want := range map[string]struct{ out, summary bool }{
			"testdata/passes":         {true, false},
			"log of a passing test":   {verbose, false},
			"context of a pass":       {verbose, false},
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
			if got := strings.Contains(out.String(), text); got != want.out {
				t.Errorf("verbose %t: the output contains %q: %t, want %t", verbose, text, got, want.out)
			}
			if got := strings.Contains(summary.String(), text); got != want.summary {
				t.Errorf("verbose %t: the summary contains %q: %t, want %t", verbose, text, got, want.summary)
			}
		}
		if limit := summaryLines*summaryWidth + contextLines*len("    filler\n"); summary.Len() > limit {
			t.Errorf("the summary has %d bytes, want at most %d", summary.Len(), limit)
		}
	}
}
