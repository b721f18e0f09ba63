package process

import (
	"fmt"
	"strings"
	"testing"
)

// SummaryPrefix starts each line of a failed test's output that test/stages repeats at the end of the run.
const SummaryPrefix = "summary| "

// LogSummary logs text that explains a failure. CI shows only the end of a run, which ordinary logs do not reach.
func LogSummary(t testing.TB, text string) {
	for line := range strings.Lines(text) {
		fmt.Fprintln(t.Output(), SummaryPrefix+strings.TrimRight(line, "\n"))
	}
}
