package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

// The summary of one failure is limited to this many lines and characters per line.
const summaryLines, summaryWidth = 8, 300

// At most this many lines from process.LogSummary follow it.
const contextLines = 60

// event is a line of "go test -json". See "go doc cmd/test2json".
type event struct {
	Action, Package, Test, Output, OutputType string
	Elapsed                                   float64 // seconds

	failed bool // the run of the test that printed it has failed
}

// report turns the output of "go test -json" into text. It writes everything to log, and to out one line for each
// package that passes and the output of each test that fails. A failed test prints the logs of its processes after the
// error, so summary gets only its first error and the lines that it passed to process.LogSummary.
func report(in io.Reader, out, log, summary io.Writer, tests *tally) error {
	running := map[string][]event{} // by package: the output of the tests that have not passed
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20) // test2json splits long output
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Fprintln(io.MultiWriter(out, log), lines.Text())
			continue
		}
		fmt.Fprint(log, e.Output)
		tests.add(e, running[e.Package])
		switch e.Action {
		case "build-output":
			fmt.Fprint(out, e.Output)
		case "output":
			running[e.Package] = append(running[e.Package], e)
		case "pass", "skip":
			output := running[e.Package]
			if e.Test == "" && e.Action == "pass" && len(output) > 0 {
				fmt.Fprint(out, output[len(output)-1].Output) // "ok PACKAGE TIME"
			}
			running[e.Package] = slices.DeleteFunc(output, func(o event) bool { return o.Test == e.Test && !o.failed })
		case "fail":
			if e.Test != "" {
				for i, o := range running[e.Package] {
					running[e.Package][i].failed = o.failed || o.Test == e.Test
				}
				continue // wait for the package: after a panic or a timeout, tests have no result of their own
			}
			for _, o := range running[e.Package] {
				fmt.Fprint(out, o.Output)
			}
			summarize(summary, e.Package, running[e.Package])
		}
	}
	return lines.Err()
}

// logPrefix is what the testing package puts before a logged line.
var logPrefix = regexp.MustCompile(`^\S+\.go:\d+: *`)

// add counts the end of a test. output has what its package's unfinished tests have printed.
func (t *tally) add(e event, output []event) {
	if e.Test == "" {
		return
	}
	id := strings.TrimPrefix(e.Package, module+"/") + " " + e.Test
	switch e.Action {
	case "pass":
		t.Passed = append(t.Passed, id)
		if t.seconds == nil {
			t.seconds = map[string]float64{}
		}
		t.seconds[id] = e.Elapsed
	case "fail":
		t.Failed = append(t.Failed, id)
	case "skip":
		if t.Skipped == nil {
			t.Skipped = map[string]string{}
		}
		t.Skipped[id] = ""
		for _, o := range output {
			if o.Test == e.Test && o.OutputType != "frame" {
				t.Skipped[id] = logPrefix.ReplaceAllString(strings.TrimSpace(o.Output), "")
			}
		}
	}
}

// summarize prints the first error or panic of each test in the output of a failed package.
func summarize(w io.Writer, pkg string, output []event) {
	fmt.Fprintf(w, "FAIL\t%s\n", pkg)
	seen := map[string]bool{}
	context := map[string][]string{}
	for _, e := range output {
		if line, ok := strings.CutPrefix(strings.TrimSpace(e.Output), process.SummaryPrefix); ok {
			context[e.Test] = append(context[e.Test], "    "+line)
		}
	}
	for i, e := range output {
		crash := strings.HasPrefix(e.Output, "panic: ") || strings.HasPrefix(e.Output, "fatal error: ")
		script := strings.HasPrefix(strings.TrimSpace(e.Output), "FAIL: ") // testscript logs its error
		if seen[e.Test] || (e.OutputType != "error" && !crash && !script) {
			continue
		}
		seen[e.Test] = true
		if e.Test != "" {
			fmt.Fprintf(w, "--- FAIL: %s\n", e.Test)
		}
		text := e.Output
		for _, next := range output[i+1:] {
			if next.OutputType != "error-continue" {
				break
			}
			text += next.Output
		}
		lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
		if len(lines) > summaryLines { // the cause is usually at one of the ends
			lines = slices.Concat(lines[:summaryLines/2], []string{"        ..."}, lines[len(lines)-summaryLines/2:])
		}
		for _, line := range slices.Concat(lines, context[e.Test][:min(len(context[e.Test]), contextLines)]) {
			fmt.Fprintf(w, "%.*s\n", summaryWidth, line)
		}
	}
}
