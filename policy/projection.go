package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// Enforced is a policy as one kind of enforcer sees it: with trust domain aliases expanded, with restrictions that
// match other spellings, and without what the enforcer cannot express.
type Enforced struct {
	*Authorization // the original, from the set
	// Action is the effective action: Deny for an invalid policy, or one whose provider is unusable.
	Action Action
	// Rules are the remaining rules, each with its original index. A policy without any never matches, but still counts
	// as present.
	Rules []EnforcedRule
	// Instead is why Action differs from the policy's own action; empty if it does not. It becomes Decision.Why.
	Instead string
}

// EnforcedRule is a rule and its index in Authorization.Rules.
type EnforcedRule struct {
	Index int
	Rule
}

// For returns the set's policies, in order, as an enforcer with the capability sees them, and reports what it cannot
// express so that nothing changes silently. Decide and every compiler use it, which keeps them in agreement. Callers
// must not change the result.
func (e *Effective) For(c Capability) ([]*Enforced, []Problem) {
	v := e.ForService("").projection(c)
	return v.policies, v.problems
}

// Inexpressible reports the parts of a policy that an enforcer with the capability cannot express, and the effect.
// Field names are those of the original object.
func Inexpressible(a *Authorization, c Capability) []Problem {
	_, problems := enforced(a, c)
	return problems
}

// enforced returns the policy as an enforcer sees it, without checking CUSTOM providers.
func enforced(a *Authorization, c Capability) (*Enforced, []Problem) {
	e := &Enforced{Authorization: a, Action: a.Action}
	if a.Broken != "" {
		denies := *a
		denies.DryRun = false // an invalid policy denies even if it is marked as a dry run
		e.Authorization = &denies
		e.Action = Deny
		e.Rules = []EnforcedRule{{}}
		e.Instead = a.Ref.String() + " is invalid, with no earlier valid version: all traffic to its target is denied. " + a.Broken
		return e, nil
	}
	if a.Ref.Kind == kindUnknownService {
		e.Instead = whyUnknownService
	}
	d := dropper{capability: c, action: a.Action}
	for i, r := range a.Rules {
		if left, ok := d.rule(r, i); ok {
			e.Rules = append(e.Rules, EnforcedRule{i, left})
		}
	}
	var why string
	switch {
	case c == Ztunnel && a.Action == Custom:
		e.Action = Deny
		e.Instead = a.Ref.String() + " asks a provider, which ztunnel cannot"
		why = "ztunnel cannot call a provider: connections that match the policy are denied there"
	case c == Ztunnel && a.Action == Audit:
		e.Instead = ""
		e.Rules = nil
		why = "ztunnel does not support AUDIT: the policy has no effect there"
	default:
		return e, d.problems
	}
	return e, append([]Problem{{Field: "spec.action", Message: why}}, d.problems...)
}

// CompatIstio is the Mesh.Compat value that adopts Istio's behavior where it fails open.
const CompatIstio = "istio"

// dropper removes the fields that a capability cannot see from rules.
type dropper struct {
	capability Capability
	action     Action
	problems   []Problem
}

// rule returns what is left of a rule, or false if it can never match. An ALLOW rule with an invisible field never
// matches. Any other rule loses only that field.
func (d *dropper) rule(r Rule, index int) (Rule, bool) {
	invisible := collect.Filter(r.AllMatches(), func(m Match) bool { return !d.capability.Sees(m.Field) })
	if len(invisible) == 0 {
		return r, true
	}
	at := fmt.Sprintf("spec.rules[%d]", index)
	for _, m := range invisible {
		d.problem(m, at)
	}
	if d.action == Allow {
		return Rule{}, false
	}
	return Rule{From: collect.Map(r.From, d.clause), To: collect.Map(r.To, d.clause), When: d.clause(r.When)}, true
}

func (d *dropper) clause(c Clause) Clause {
	return collect.Filter(c, func(m Match) bool { return d.capability.Sees(m.Field) })
}

// enforcerName names an enforcer in messages.
func enforcerName(c Capability) string {
	switch c {
	case HTTP:
		return "an HTTP proxy"
	case Ztunnel:
		return "ztunnel"
	}
	return "a TCP port"
}

func (d *dropper) problem(m Match, rule string) {
	field := cmp.Or(m.At, rule)
	does := "the field is ignored, so the " + string(d.action) + " policy matches more"
	if d.action == Allow {
		does = "the ALLOW rule never matches there"
	}
	d.problems = append(d.problems, Problem{Field: field,
		Message: fmt.Sprintf("%s cannot see %s: %s", enforcerName(d.capability), m.Field, does)})
}

// Unfit returns why an enforcer cannot call a provider, or "" if it can. Requests that need an unusable provider are
// denied.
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

// providers maps each provider that a policy names to why the enforcer cannot call it, or to "" if it can.
func (m *Mesh) providers(policies []*Authorization, c Capability) map[string]string {
	bad := make(map[string]string)
	for _, a := range policies {
		if a.Action != Custom || a.Broken != "" {
			continue
		}
		p, ok := m.Providers[a.Provider]
		bad[a.Provider] = ""
		if why := p.Unfit(c); !ok {
			bad[a.Provider] = fmt.Sprintf(
				"provider %q is not there; extensionProviders of the mesh config should have it", a.Provider)
		} else if why != "" {
			bad[a.Provider] = fmt.Sprintf("provider %q cannot be asked: %s", a.Provider, why)
		}
	}
	if len(bad) > 1 && !m.SeveralProviders {
		for name := range bad {
			if bad[name] == "" {
				bad[name] = fmt.Sprintf("CUSTOM policies of one workload name %d providers; they should name one, "+
					"or severalProviders be set", len(bad))
			}
		}
	}
	return bad
}

// projection is what one kind of enforcer sees of a set.
type projection struct {
	policies []*Enforced
	problems []Problem
}

// newProjection works out what an enforcer sees of a set. A CUSTOM policy whose provider is unusable becomes a DENY.
func newProjection(e *Effective, c Capability) *projection {
	v := &projection{}
	bad := e.set.Mesh.providers(e.set.Authorizations, c)
	policies := e.expanded
	switch c {
	case Ztunnel:
		policies = slices.Concat(policies, portDenials(e.set))
	case HTTP:
		v.problems = e.portProblems()
	}
	for _, a := range policies {
		p, problems := enforced(a, c)
		if why := bad[a.Provider]; a.Action == Custom && p.Action == Custom && why != "" {
			p.Action = Deny
			p.Instead = why + ": what " + a.Ref.String() + " matches is denied"
			problems = append(problems, Problem{Field: "spec.provider.name", Message: why +
				": requests that match the policy are denied"})
		}
		if c == HTTP {
			for i, r := range p.Rules {
				p.Rules[i].Rule = e.set.Mesh.Spellings(e.edge).rule(r.Rule, p.Action)
			}
		}
		for _, x := range problems {
			v.problems = append(v.problems, Problem{Field: a.Ref.String() + ": " + x.Field, Message: x.Message})
		}
		v.policies = append(v.policies, p)
	}
	return v
}

// ruleIndex holds a projection's rules, compiled and indexed by action for deciding.
type ruleIndex struct {
	policies []*Enforced
	custom   RuleLayer
	unasked  RuleLayer // Custom rules whose provider is unusable; they deny
	deny     RuleLayer
	allow    RuleLayer
	allows   int // ALLOW policies, including those with no rules left
	// compiled are the rules of each policy, for Explain.
	compiled [][]CompiledRules
}

func newRuleIndex(v *projection) *ruleIndex {
	r := &ruleIndex{policies: v.policies}
	for i := range v.policies {
		r.add(i)
	}
	r.custom.Build()
	r.unasked.Build()
	r.deny.Build()
	r.allow.Build()
	return r
}

// add adds a policy to the layer of its action. Dry-run policies decide nothing.
func (r *ruleIndex) add(i int) {
	p := r.policies[i]
	compiled := make([]CompiledRules, len(p.Rules))
	for j, x := range p.Rules {
		compiled[j] = CompileRules(i, x.Index, x.Rule)
		if p.Broken != "" {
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
