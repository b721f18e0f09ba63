package policy

import (
	"fmt"
	"io"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/explain"
)

// printExplanation prints the decision, then how it was reached.
func printExplanation(out io.Writer, x *explain.Explanation) {
	p := Printer{Out: out}
	what := "a connection"
	if x.Request != nil {
		what = fmt.Sprintf("%s %s", x.Request.Method, x.Request.Path)
	}
	p.judged(string(x.Decision.Outcome), x.Outcome(), ": %s from %s to %s (%s)", what, x.From, x.To, x.Enforcer())
	by := "no policy"
	if d := x.Decision; d.Policy != nil {
		if by = d.Policy.String(); d.Rule >= 0 {
			by += fmt.Sprintf(", rule %d", d.Rule)
		}
	}
	p.Line("  by   %s", by)
	_, why, cut := strings.Cut(x.Why, ": ")
	if !cut {
		why = x.Why
	}
	p.Line("  why  %s", why) // without the outcome, which the first line has
	from := "by default"
	if x.ModeFrom != nil {
		from = "by " + x.ModeFrom.String()
	}
	if x.Protocol != string(policy.Linkerd) {
		p.Line("  mTLS %s, %s", x.Mode, from)
	}
	if len(x.Labels) > 0 {
		p.Line("  labels %s", x.Decision.Scope)
	}
	if x.Service != "" {
		p.Line("  for  Service %s", x.Service)
	}
	if r := x.Request; r != nil {
		switch {
		case r.BadToken != "":
			p.Line("  token rejected: %s", r.BadToken)
		case r.Claims != nil && r.Claims["sub"] == nil:
			p.Line("  token from %v, without a subject", r.Claims["iss"])
		case r.Claims != nil:
			p.Line("  token from %v, subject %v", r.Claims["iss"], r.Claims["sub"])
		}
	}
	if len(x.Tried) > 0 {
		p.Line("tried, in this order:")
	}
	left := 0
	for i := range x.Tried {
		if t := &x.Tried[i]; i < Shown || t.Decided {
			tried(p, t)
		} else {
			left++
		}
	}
	if left > 0 {
		p.Line("  and %d more; see -o json", left)
	}
	p.First(len(x.Problems), "that cannot be expressed here", func(i int) {
		p.Line("cannot be expressed here: %s", x.Problems[i])
	})
	p.Notes(x.Notes)
}

// tried prints a rule that was evaluated. It is marked with > if it decided, and with * if it only matched.
func tried(p Printer, t *policy.Tried) {
	mark := " "
	switch {
	case t.Decided:
		mark = ">"
	case t.Matched:
		mark = "*"
	}
	rule := ""
	if t.Rule >= 0 {
		rule = fmt.Sprintf(" rule %d", t.Rule)
	}
	dry := ""
	if t.DryRun {
		dry = " (dry run)"
	}
	name := t.Policy.Namespace + "/" + t.Policy.Name
	if t.Policy.Group != "" || t.Policy.Kind == policy.KindDefault {
		name = t.Policy.String()
	}
	p.Line("%s %s %s%s%s: %s", mark, t.Action, name, rule, dry, t.Why)
}
