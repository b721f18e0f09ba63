package policy

import (
	"fmt"
	"strings"
)

// Enforced is a policy as one kind of enforcer sees it: aliases of trust domains expanded, and without what it cannot express (decision D27).
type Enforced struct {
	*Authorization // as it stands in the set
	// Action that is taken: Deny for what is broken, and where nobody can be asked.
	Action Action
	// Rules that are left, each with its place in the policy. None: the policy never matches, but counts as being there.
	Rules []EnforcedRule
	// Instead says why Action is not that of the policy; empty if it is.
	Instead string
}

// EnforcedRule is a rule and its place in Authorization.Rules.
type EnforcedRule struct {
	Index int
	Rule
}

// For returns the set's policies as an enforcer with a capability sees them, in the order of the set, and what it cannot express. It is the one place
// that decides that: Decide and every compiler go by it. Callers must not change what they get.
func (e *Effective) For(c Capability) ([]*Enforced, []Problem) {
	v := e.view(c)
	return v.policies, v.problems
}

// Inexpressible says what an enforcer with the capability cannot express of a policy, and what that does. Field names are those of the object.
func Inexpressible(a *Authorization, c Capability, compat string) []Problem {
	_, problems := enforced(a, c, compat)
	return problems
}

// enforced is the policy as an enforcer sees it, but for the providers of CUSTOM.
func enforced(a *Authorization, c Capability, compat string) (*Enforced, []Problem) {
	e := &Enforced{Authorization: a, Action: a.Action}
	if a.Broken != "" {
		denies := *a
		denies.DryRun = false // nobody may try out what is not valid
		e.Authorization = &denies
		e.Action, e.Rules = Deny, []EnforcedRule{{}}
		e.Instead = a.Ref.String() + " is invalid, with no earlier valid version: all traffic to its target is denied. " + a.Broken
		return e, nil
	}
	d := dropper{capability: c, action: a.Action, noop: c == Ztunnel && compat == CompatIstio && a.Action == Deny}
	for i, r := range a.Rules {
		if left, ok := d.rule(r, i); ok {
			e.Rules = append(e.Rules, EnforcedRule{i, left})
		}
	}
	if c == Ztunnel && (a.Action == Custom || a.Action == Audit) {
		p := Problem{Field: "spec.action", Message: "ztunnel cannot call a provider: connections that match the policy are denied there"}
		if e.Action, e.Instead = Deny, a.Ref.String()+" asks a provider, which ztunnel cannot"; a.Action == Audit {
			e.Action, e.Instead, e.Rules = Audit, "", nil
			p.Message = "ztunnel does not support AUDIT: the policy has no effect there"
		}
		d.problems = append([]Problem{p}, d.problems...)
	}
	return e, d.problems
}

// CompatIstio is Mesh.Compat that takes over where Istio fails open.
const CompatIstio = "istio"

// dropper takes out of rules what a capability cannot see.
type dropper struct {
	capability Capability
	action     Action
	// noop: what has no visible field matches nothing (upstream's ztunnel), where else it matches everything.
	noop     bool
	problems []Problem
}

// rule returns what is left of a rule; not ok if it can never match.
func (d *dropper) rule(r Rule, index int) (Rule, bool) {
	blind := d.blind(r)
	if len(blind) == 0 {
		return r, true
	}
	at := fmt.Sprintf("spec.rules[%d]", index)
	for _, m := range blind {
		d.problem(m, at)
	}
	if d.action == Allow {
		return Rule{}, false
	}
	out := Rule{}
	var ok bool
	if out.From, ok = d.clauses(r.From); !ok {
		return Rule{}, false
	}
	if out.To, ok = d.clauses(r.To); !ok {
		return Rule{}, false
	}
	if out.When = d.clause(r.When); d.noop && len(out.When) < len(r.When) {
		return Rule{}, false
	}
	return out, true
}

// blind returns the matches of a rule that cannot be seen.
func (d *dropper) blind(r Rule) []Match {
	var out []Match
	look := func(c Clause) {
		for i := range c {
			if !d.capability.Sees(c[i].Field) {
				out = append(out, c[i])
			}
		}
	}
	for _, c := range r.From {
		look(c)
	}
	for _, c := range r.To {
		look(c)
	}
	look(r.When)
	return out
}

func (d *dropper) clauses(cs []Clause) ([]Clause, bool) {
	var out []Clause
	for _, c := range cs {
		left := d.clause(c)
		if d.noop && len(left) == 0 && len(c) > 0 {
			continue // matches nothing, and others of the list may
		}
		out = append(out, left)
	}
	return out, len(out) > 0 || len(cs) == 0
}

func (d *dropper) clause(c Clause) Clause {
	var out Clause
	for _, m := range c {
		if d.capability.Sees(m.Field) {
			out = append(out, m)
		}
	}
	return out
}

// where names an enforcer for people.
func where(c Capability) string {
	switch c {
	case HTTP:
		return "an HTTP proxy"
	case Ztunnel:
		return "ztunnel"
	}
	return "a TCP port"
}

func (d *dropper) problem(m Match, rule string) {
	field := m.At
	if field == "" {
		field = rule
	}
	does := "the field is ignored, so the " + string(d.action) + " policy matches more"
	switch {
	case d.action == Allow:
		does = "the ALLOW rule never matches there"
	case d.noop:
		does = "it is ignored, and a clause with no other field matches nothing there (compat istio)"
	}
	d.problems = append(d.problems, Problem{Field: field, Message: fmt.Sprintf("%s cannot see %s: %s", where(d.capability), m.Field, does)})
}

// Unfit says why an enforcer cannot ask a provider; empty if it can. What is to be asked is denied then.
func (p Provider) Unfit(c Capability) string {
	host := p.Service[strings.LastIndexByte(p.Service, '/')+1:]
	switch {
	case p.Invalid != "":
		return p.Invalid
	case p.Type == "agent":
		return ""
	case p.Type != "grpc" && p.Type != "http":
		return fmt.Sprintf("its type is %q; it should be grpc, http or agent", p.Type)
	case host == "" || p.Port == 0:
		return "it has no service and port; it should have both"
	case c == TCP && p.Type == "http":
		return "it is of type http, which can only be asked about HTTP requests; it should be of type grpc"
	}
	return ""
}

// providers judges who is to be asked by an enforcer. It returns why nobody can be, for each provider that is named by a policy; "" where one can.
func (m *Mesh) providers(policies []*Authorization, c Capability) map[string]string {
	bad := make(map[string]string)
	for _, a := range policies {
		if a.Action != Custom || a.Broken != "" {
			continue
		}
		p, ok := m.Providers[a.Provider]
		bad[a.Provider] = ""
		if why := p.Unfit(c); !ok {
			bad[a.Provider] = fmt.Sprintf("provider %q is not there; extensionProviders of the mesh config should have it", a.Provider)
		} else if why != "" {
			bad[a.Provider] = fmt.Sprintf("provider %q cannot be asked: %s", a.Provider, why)
		}
	}
	if len(bad) > 1 && !m.SeveralProviders {
		for name := range bad {
			if bad[name] == "" {
				bad[name] = fmt.Sprintf("CUSTOM policies of one workload name %d providers; they should name one, or severalProviders be set", len(bad))
			}
		}
	}
	return bad
}

// view is what one kind of enforcer sees of a set.
type view struct {
	policies []*Enforced
	problems []Problem
}

func newView(e *Effective, c Capability) *view {
	v := &view{}
	bad := e.set.Mesh.providers(e.set.Authorizations, c)
	for _, a := range e.expanded {
		p, problems := enforced(a, c, e.set.Mesh.Compat)
		if why := bad[a.Provider]; a.Action == Custom && p.Action == Custom && why != "" {
			p.Action, p.Instead = Deny, why+": what "+a.Ref.String()+" matches is denied"
			problems = append(problems, Problem{Field: "spec.provider.name", Message: why +
				": requests that match the policy are denied"})
		}
		for _, x := range problems {
			v.problems = append(v.problems, Problem{Field: a.Ref.String() + ": " + x.Field, Message: x.Message})
		}
		v.policies = append(v.policies, p)
	}
	return v
}

// ready are the rules of a view, made ready to decide.
type ready struct {
	policies []*Enforced
	custom   RuleLayer
	unasked  RuleLayer // of Custom whose provider cannot be asked: denied
	deny     RuleLayer
	allow    RuleLayer
	allows   int // ALLOW policies, also those without rules that are left
	// compiled are the rules of each policy, for Explain.
	compiled [][]CompiledRules
}

func newReady(v *view) *ready {
	r := &ready{policies: v.policies}
	for i := range v.policies {
		r.add(i)
	}
	r.custom.Build()
	r.unasked.Build()
	r.deny.Build()
	r.allow.Build()
	return r
}

// add files a policy under what it does. Those of a dry run decide nothing.
func (r *ready) add(i int) {
	p := r.policies[i]
	compiled := make([]CompiledRules, len(p.Rules))
	for j, x := range p.Rules {
		if compiled[j] = CompileRules(i, x.Index, x.Rule); p.Broken != "" {
			compiled[j].Index = -1
		}
	}
	r.compiled = append(r.compiled, compiled)
	if p.DryRun {
		return
	}
	switch p.Action {
	case Deny:
		if p.Authorization.Action == Custom && p.Broken == "" {
			r.unasked.Add(compiled...)
			return
		}
		r.deny.Add(compiled...)
	case Custom:
		r.custom.Add(compiled...)
	case Allow:
		r.allows++
		r.allow.Add(compiled...)
	}
}
