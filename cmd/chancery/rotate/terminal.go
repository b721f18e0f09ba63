package rotate

import (
	"io"
	"strings"

	"github.com/chancery-project/chancery/cmd/chancery/cli"
)

// screenOf returns a screen for out, or nil if out is not a terminal that can move its cursor.
func screenOf(out io.Writer) *screen {
	if f, _, _ := cli.Terminal(out); f == nil {
		return nil
	}
	return &screen{out: out, size: func() (int, int) {
		_, width, height := cli.Terminal(out)
		return width, height
	}}
}

// hangingIndent returns the indentation of a line's continuations.
func hangingIndent(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) + 4 }

// wrap returns the rows that the lines occupy on a screen. Only a word that is wider than the screen is split.
func (l lines) wrap(width int) (all lines) {
	for _, line := range l {
		for _, row := range cli.Wrap(line, width, hangingIndent(line)) {
			r := []rune(row)
			for ; len(r) > width; r = r[width:] {
				all = append(all, string(r[:width]))
			}
			all = append(all, string(r))
		}
	}
	return all
}

// truncate truncates a line to a width, counting one column for each rune.
func truncate(line string, width int) string {
	r := []rune(line)
	if len(r) <= width {
		return line
	}
	return string(r[:width-1]) + "…"
}
