package rotate

import (
	"cmp"
	"io"
	"os"
	"strings"

	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/internal/lib/sys"
)

// A terminal that reports no size, or less than the minimum, is assumed to have the standard size.
const (
	minWidth, minHeight = 20, 5
	stdWidth, stdHeight = 80, 24
)

// screenOf returns a screen for out, or nil if out is not a terminal that can move its cursor.
func screenOf(out io.Writer) *screen {
	raw := out
	if wrapper, ok := out.(interface{ Unwrap() io.Writer }); ok {
		raw = wrapper.Unwrap()
	}
	f, ok := raw.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" || os.Getenv("TERM") == "" {
		return nil
	}
	if _, _, ok := sys.TerminalSize(f); !ok {
		return nil
	}
	return &screen{out: out, size: func() (int, int) {
		width, height, _ := sys.TerminalSize(f)
		if width < minWidth || height < minHeight {
			return stdWidth, stdHeight
		}
		return width, height
	}}
}

// asShownBy returns the lines as out will write them. The kubectl plugin makes commands longer.
func (l lines) asShownBy(out io.Writer) lines {
	if plugin, is := out.(interface{ Rewrite(string) string }); is {
		return lists.Map(l, plugin.Rewrite)
	}
	return l
}

// wrap wraps long lines between words, and indents the continuations.
func (l lines) wrap(width int) (all lines) {
	for _, line := range l {
		r := []rune(line)
		indent := len(line) - len(strings.TrimLeft(line, " ")) + 4
		if indent > width/2 {
			indent = 0
		}
		for quoted := false; len(r) > width; {
			end := breakAt(r[:width+1], indent, quoted)
			all = append(all, string(r[:end]))
			quoted = quoted != (strings.Count(string(r[:end]), "`")%2 == 1)
			r = []rune(strings.Repeat(" ", indent) + strings.TrimPrefix(string(r[end:]), " "))
		}
		all = append(all, string(r))
	}
	return all
}

// breakAt returns where to break a row that is one column too long. It prefers the last space outside backquotes, so
// that a command stays whole. quoted says whether the row begins inside them.
func breakAt(row []rune, indent int, quoted bool) int {
	lastSpace := map[bool]int{} // by whether it is quoted
	for i, c := range row {
		if c == '`' {
			quoted = !quoted
		} else if c == ' ' && i > indent {
			lastSpace[quoted] = i
		}
	}
	return cmp.Or(lastSpace[false], lastSpace[true], len(row)-1)
}

// truncate truncates a line to a width, counting one column for each rune.
func truncate(line string, width int) string {
	r := []rune(line)
	if len(r) <= width {
		return line
	}
	return string(r[:width-1]) + "…"
}
