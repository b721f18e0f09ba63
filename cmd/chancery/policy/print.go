package policy

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/policy"
)

// This file owns how the commands of `chancery policy` print: lines that others wrote parts of, and decisions in short.
//
// It refuses to print what could steer a terminal.

// Printer prints lines.
type Printer struct{ Out io.Writer }

// Line prints one line.
func (p Printer) Line(format string, args ...any) {
	fmt.Fprintln(p.Out, process.Printable(fmt.Sprintf(format, args...)))
}

// Shown bounds the lines of one kind that are printed.
const Shown = 200

// First prints the first of n things by line, and says how many more there are.
func (p Printer) First(n int, what string, line func(i int)) {
	for i := range min(n, Shown) {
		line(i)
	}
	if n > Shown {
		p.Line("and %d more %s; see -o json", n-Shown, what)
	}
}

// Notes prints what else to know.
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

// AddFormat adds -o.
func AddFormat(cmd *cobra.Command, format *string) {
	cmd.Flags().StringVarP(format, "output", "o", "text", "output format: text or json")
}
