package policy

import (
	"fmt"
	"io"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/policy"
)

// Printer prints lines, with terminal control characters in untrusted text made harmless.
type Printer struct{ Out io.Writer }

// Line prints one line.
func (p Printer) Line(format string, args ...any) { cli.Line(p.Out, format, args...) }

// judged prints a line that starts with a label in the color of a verdict.
func (p Printer) judged(verdict, label, format string, args ...any) {
	fmt.Fprint(p.Out, cli.Paint(p.Out, verdict, label))
	p.Line(format, args...)
}

// Shown bounds the lines of one kind that are printed.
const Shown = 200

// First prints up to Shown of n items, then the number of remaining ones.
func (p Printer) First(n int, what string, line func(i int)) {
	for i := range min(n, Shown) {
		line(i)
	}
	if n > Shown {
		p.Line("and %d more %s; see -o json", n-Shown, what)
	}
}

// Notes prints notes.
func (p Printer) Notes(all []string) {
	p.First(len(all), "notes", func(i int) { p.Line("note: %s", all[i]) })
}

// By is the policy and rule that decided; empty if none did.
func By(d policy.Decision) string {
	if d.Policy == nil {
		return ""
	}
	if d.Rule < 0 {
		return d.Policy.String()
	}
	return fmt.Sprintf("%s rule %d", d.Policy, d.Rule)
}
