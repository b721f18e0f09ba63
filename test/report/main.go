// Report prints the output of "go test -json" as text, and appends the first error of each failed test to a file,
// with the lines that the test passed to process.LogSummary.
// A failed test prints the logs of its processes after the error, so test/run.sh ends with that file.
//
// Usage:
//
//	go test -json ./... | report [-v] FILE
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

// The summary of one failure is limited to this many lines and characters per line.
const summaryLines, summaryWidth = 8, 300

// At most this many lines from process.LogSummary follow it.
const contextLines = 60

func main() {
	verbose := flag.Bool("v", false, "print the output of all tests, not only of those that fail")
	flag.Parse()
	summary, err := os.OpenFile(flag.Arg(0), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		log.Fatal(err)
	}
	defer summary.Close()
	if err := report(os.Stdin, os.Stdout, summary, *verbose); err != nil {
		log.Fatal(err)
	}
}

// event is a line of "go test -json". See "go doc cmd/test2json".
type event struct {
	Action, Package, Test, Output, OutputType string
}

func report(in io.Reader, out, summary io.Writer, verbose bool) error {
	running := map[string][]event{} // by package: the output of the tests that have not passed
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20) // test2json splits long output
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Fprintln(out, lines.Text())
			continue
		}
		switch e.Action {
		case "build-output":
			fmt.Fprint(out, e.Output)
		case "output":
			running[e.Package] = append(running[e.Package], e)
			if verbose {
				fmt.Fprint(out, e.Output)
			}
		case "pass", "skip":
			output := running[e.Package]
			if !verbose && e.Test == "" && e.Action == "pass" && len(output) > 0 {
				fmt.Fprint(out, output[len(output)-1].Output) // "ok PACKAGE TIME"
			}
			running[e.Package] = slices.DeleteFunc(output, func(o event) bool { return o.Test == e.Test })
		case "fail":
			if e.Test != "" {
				continue // wait for the package: after a panic or a timeout, tests have no result of their own
			}
			if !verbose {
				for _, o := range running[e.Package] {
					fmt.Fprint(out, o.Output)
				}
			}
			summarize(summary, e.Package, running[e.Package])
		}
	}
	return lines.Err()
}

// summarize prints the first error or panic of each test in the output of a failed package.
func summarize(w io.Writer, pkg string, output []event) {
	fmt.Fprintf(w, "FAIL\t%s\n", pkg)
	seen, context := map[string]bool{}, map[string][]string{}
	for _, e := range output {
		if line, ok := strings.CutPrefix(strings.TrimSpace(e.Output), process.SummaryPrefix); ok {
			context[e.Test] = append(context[e.Test], "    "+line)
		}
	}
	for i, e := range output {
		crash := strings.HasPrefix(e.Output, "panic: ") || strings.HasPrefix(e.Output, "fatal error: ")
		script := strings.HasPrefix(strings.TrimSpace(e.Output), "FAIL: ") // testscript logs its error
		if seen[e.Test] || e.OutputType != "error" && !crash && !script {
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
