package rotate

import (
	"bytes"
	"fmt"
	"io"
	"strings"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/collect"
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

// screen redraws lines in place on a terminal.
type screen struct {
	out   io.Writer
	size  func() (width, height int)
	drawn lines // the lines of the last call
	rows  int   // the terminal rows that they occupy
}

// draw replaces the previous lines. It wraps lines to the terminal's width, or truncates them if there are too few
// rows, because a line that the terminal wrapped would make the row count wrong.
func (s *screen) draw(l lines) error {
	width, height := s.size()
	var b bytes.Buffer
	if s.rows > 0 {
		fmt.Fprintf(&b, "\x1b[%dA", s.rows) // move the cursor up to the first row
	}
	visible := lines(collect.Map(l, func(line string) string { return cli.AsShown(s.out, line) })).wrap(width)
	if len(visible) >= height {
		visible = l
	}
	if len(visible) >= height {
		visible = append(append(lines{}, visible[:height-2]...),
			fmt.Sprintf("... and %d more lines: the terminal is too small", len(l)-height+2))
	}
	for _, line := range visible {
		b.WriteString("\r" + truncate(line, width) + "\x1b[K\n") // and erase the rest of the row
	}
	b.WriteString("\x1b[J") // erase the rest of a longer table
	s.drawn = l
	s.rows = len(visible)
	_, err := s.out.Write(b.Bytes())
	return err
}
