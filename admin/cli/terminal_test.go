package cli

import (
	"strings"
	"testing"
)

func TestWrapKeepsWordsWhole(t *testing.T) {
	long := strings.Repeat("x", 18)
	for line, want := range map[string]string{
		"label one two three four five":           "label one two three\n      four five",
		red + "label\x1b[0m one two three four":   red + "label\x1b[0m one two three\n      four",
		"label ééé ééé éééééé four":               "label ééé ééé éééééé\n      four",
		"label " + long + " end":                  "label\n  " + long + "\n      end",
		"label " + long + long + " end":           "label\n" + long + long + "\n      end",
		"label run `chancery dev` now":            "label run\n      `chancery dev`\n      now",
		long + long:                               long + long,
		"label" + strings.Repeat(" ", 20) + "end": "label\n      end",
	} {
		if got := strings.Join(Wrap(line, 20, 6), "\n"); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}

func TestUntrustedTextCannotAddColor(t *testing.T) {
	var out strings.Builder
	table := Table{{"A", "B"}}
	table.Add(red+"a\tb", 1)
	if err := table.Print(&out); err != nil {
		t.Fatal(err)
	}
	Row(&out, "label ", red)
	if want := "A         B\n\uFFFD[31ma\uFFFDb  1\nlabel \uFFFD[31m\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
