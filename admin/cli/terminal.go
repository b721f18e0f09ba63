package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
)

// A terminal that reports no size, or less than the minimum, is assumed to have the standard size.
const (
	minWidth, minHeight = 20, 5
	stdWidth, stdHeight = 80, 24
)

// Terminal returns the terminal behind out and its size, or nil if there is none that can move its cursor.
func Terminal(out io.Writer) (f *os.File, width, height int) {
	if wrapper, ok := out.(interface{ Unwrap() io.Writer }); ok {
		out = wrapper.Unwrap()
	}
	f, ok := out.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" || os.Getenv("TERM") == "" {
		return nil, 0, 0
	}
	if width, height, ok = sys.TerminalSize(f); !ok {
		return nil, 0, 0
	} else if width < minWidth || height < minHeight {
		return f, stdWidth, stdHeight
	}
	return f, width, height
}

const red, green, yellow = "\x1b[31m", "\x1b[32m", "\x1b[33m"

var (
	// colors has the severities and verdicts of all commands, as their JSON spells them.
	colors = map[string]string{
		"ok": green, "passed": green, "healthy": green, "allow": green,
		"warning": yellow, "unknown": yellow, "incomplete": yellow, "needs external": yellow,
		"critical": red, "failed": red, "problem": red, "error": red, "deny": red,
	}
	colorCode = regexp.MustCompile("\x1b\\[[0-9]+m")
)

// Paint gives a text the color of a verdict, if out is a terminal and NO_COLOR is empty. Pad the text first.
func Paint[Verdict ~string](out io.Writer, verdict Verdict, text string) string {
	color := colors[string(verdict)]
	if f, _, _ := Terminal(out); f == nil || color == "" || os.Getenv("NO_COLOR") != "" {
		return text
	}
	return color + text + "\x1b[0m"
}

// columns returns the width of a text on a terminal, counting one column for each rune.
func columns(text string) int { return utf8.RuneCountInString(colorCode.ReplaceAllString(text, "")) }

// Row prints a label and a text, which may be untrusted. On a terminal, a long text continues below its own start.
func Row(out io.Writer, label, text string) {
	_ = PrintWrapped(out, label+process.Printable(text), columns(label))
}

// PrintWrapped prints a line. On a terminal, it wraps the line and indents the continuations.
func PrintWrapped(out io.Writer, line string, indent int) error {
	if f, width, _ := Terminal(out); f != nil {
		line = strings.Join(Wrap(AsShown(out, line), width, indent), "\n")
		out = f // the plugin would rewrite a wrapped command a second time
	}
	_, err := fmt.Fprintln(out, line)
	return err
}

// AsShown returns a text as out will write it. The kubectl plugin makes commands longer.
func AsShown(out io.Writer, text string) string {
	if plugin, is := out.(interface{ Rewrite(string) string }); is {
		return plugin.Rewrite(text)
	}
	return text
}

// Wrap breaks a line between words, and indents the continuations. A long word, such as a URL, gets a row with less
// indentation, and stays whole even if it is wider than that.
func Wrap(line string, width, indent int) (rows []string) {
	if indent > width/2 {
		indent = 0
	}
	// quoted says whether the rest of the line begins inside backquotes.
	for quoted := false; columns(line) > width; {
		end := breakAt(line, width, indent, quoted)
		rest := strings.TrimLeft(line[end:], " ")
		if rest == "" {
			break
		}
		rows = append(rows, strings.TrimRight(line[:end], " "))
		quoted = quoted != (strings.Count(line[:end], "`")%2 == 1)
		word, _, _ := strings.Cut(rest, " ")
		line = strings.Repeat(" ", max(0, min(indent, width-columns(word)))) + rest
	}
	return append(rows, line)
}

// breakAt returns where to break a line that is too long. It prefers the last space that fits outside backquotes and
// after the label, so that a command stays whole. quoted says whether the line begins inside backquotes.
func breakAt(line string, width, indent int, quoted bool) int {
	// last is the last space that fits, and preferred the last such space outside backquotes and after the label.
	var last, preferred int
	for i, c := range line {
		if c == '`' {
			quoted = !quoted
		} else if c == ' ' && i > 0 && line[i-1] != ' ' {
			column := columns(line[:i])
			if column > width {
				return cmp.Or(preferred, last, i)
			}
			last = i
			if !quoted && column > indent {
				preferred = i
			}
		}
	}
	return cmp.Or(preferred, last, len(line))
}

// Line prints a formatted line, whose arguments may be untrusted.
func Line(out io.Writer, format string, args ...any) {
	fmt.Fprintln(out, process.Printable(fmt.Sprintf(format, args...)))
}
