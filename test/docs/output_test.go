package docs

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// varying matches words that differ between runs: numbers, times, serials, key IDs and the user.
var varying = regexp.MustCompile(`\b(?:\d[\w:.-]*|[0-9a-f]{8,}|unix:[\w.-]+|dev/sa/[\w.-]+)\b`)

// duration matches what varying leaves of a duration, whose units differ between runs too.
var duration = regexp.MustCompile(`#(?: (?:d|h|min|s) #)* (?:d|h|min|s)\b`)

func normalize(text string) (lines []string) {
	for line := range strings.Lines(duration.ReplaceAllString(varying.ReplaceAllString(text, "#"), "#")) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

// firstMissing returns the first line of shown that got lacks, or has in another order. A line "..." is skipped,
// and one that ends with " ..." is the start of a line.
func firstMissing(shown, got string) (line string, missing bool) {
	rest := normalize(got)
	for _, line := range normalize(shown) {
		if line == "..." {
			continue
		}
		start, cut := strings.CutSuffix(line, " ...")
		i := slices.IndexFunc(rest, func(l string) bool { return l == line || (cut && strings.HasPrefix(l, start)) })
		if i < 0 {
			return line, true
		}
		rest = rest[i+1:]
	}
	return "", false
}

// checkOutput compares a block's output with the page. Paths under home count as if home were the root directory.
func checkOutput(t *testing.T, b block, home string) {
	t.Helper()
	got, err := os.ReadFile(fmt.Sprintf("%s/output-%d", home, b.line))
	if err != nil {
		t.Errorf("the block at line %d did not run", b.line)
	} else if line, missing := firstMissing(b.output, strings.ReplaceAll(string(got), home, "")); missing {
		t.Errorf("the block at line %d does not print %q:\n%s", b.line, line, got)
	}
}

func TestFirstMissing(t *testing.T) {
	const got = "serial  af01af01af01 until 2030-01-02T03:04:05Z\nnoise\nALLOW\n1 h left\n"
	for shown, want := range map[string]string{
		"serial 12ab34cd56ef until 2026-12-27T00:48:01Z\n...\nALLOW\n": "",
		"59 min 3 s left\n": "",
		"serial ...\n":      "",
		"serials ...\n":     "serials ...",
		"DENY\n":            "DENY",
		"ALLOW\nnoise\n":    "noise",
	} {
		if line, missing := firstMissing(shown, got); line != want || missing != (want != "") {
			t.Errorf("%q: missing %q, want %q", shown, line, want)
		}
	}
}
