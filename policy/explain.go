package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// Trace is a decision and the steps that led to it.
type Trace struct {
	Decision Decision `json:"decision"`
	// Why is the reason, with policy names.
	Why string `json:"why"`
	// Mode is the port's mTLS mode, and ModeFrom the object that sets it.
	Mode     Mode `json:"mode"`
	ModeFrom *Ref `json:"modeFrom,omitempty"`
	// Path is the normalized path, if it differs from the request's.
	Path string `json:"path,omitempty"`
	// Tried lists all rules in evaluation order: CUSTOM, AUDIT, DENY, ALLOW, each by namespace and name. The
	// grants of the route and the port follow.
	Tried []Tried `json:"tried,omitempty"`
	// DryRun is the decision if dry-run policies were enforced; nil if there are none.
	DryRun *Decision `json:"dryRun,omitempty"`
	// Audited is set if an AUDIT policy matches.
	Audited bool `json:"audited,omitempty"`
	// Problems are what the enforcer cannot express of these policies.
	Problems []Problem `json:"problems,omitempty"`
}

// Tried is the result of one rule.
type Tried struct {
	Policy Ref    `json:"policy"`
	Action Action `json:"action"` // the effective action: DENY for a policy that fails closed
	// DryRun is set for a rule of a dry-run policy, which decides nothing.
	DryRun bool `json:"dryRun,omitempty"`
	// Rule is the index in Policy; -1 for a policy without rules.
	Rule    int  `json:"rule"`
	Matched bool `json:"matched"`
	// Decided is set if this rule made the decision.
	Decided bool `json:"decided,omitempty"`
	// Fields that did not match, such as spec.rules[0].to[0].operation.paths: the first in each from and to entry, and
	// the first in when.
	Fields []string `json:"fields,omitempty"`
	Why    string   `json:"why"`
}

// Explain decides like Decide, and reports how.
func (e *Effective) Explain(q Query) Trace {
	if x := e.ForService(q.Service); x != e {
		return e.explainService(x, q)
	}
	original := q // normalizing twice would remove a second dot from the host
	e.normalize(&q)
	t := Trace{Decision: e.Decide(original)}
	t.Mode, t.ModeFrom = e.Mode(q.Destination.Port())
	var f Facts
	if q.Capability == Linkerd {
		f.Read(&q, RuleScope{Paths: PathNone})
		t.tryGrants(e.port(q.Destination.Port()), &f)
		t.Why = e.portReason(t.Decision)
		return t
	}
	v := e.ruleIndex(q.Capability)
	t.Problems = e.projection(q.Capability).problems
	validPath := f.Read(&q, e.world(&q, t.Mode))
	if q.Request != nil && f.Path() != q.Request.Path {
		t.Path = f.Path()
	}
	if _, denied := e.transport(&q, t.Mode, t.ModeFrom); !denied && validPath {
		t.try(v, &f)
		t.tryGrants(e.port(q.Destination.Port()), &f)
		t.DryRun = e.dryRun(original)
	}
	t.Why = e.reason(t.Decision, &q, v)
	return t
}

// Why returns the Decision and the Why of Explain, without evaluating every rule.
func (e *Effective) Why(q Query) (Decision, string) {
	d := e.Decide(q)
	e = e.ForService(q.Service)
	e.normalize(&q)
	if q.Capability == Linkerd {
		return d, e.portReason(d)
	}
	return d, e.reason(d, &q, e.ruleIndex(q.Capability))
}

// try evaluates every rule, and adds its result to t.Tried.
func (t *Trace) try(v *ruleIndex, f *Facts) {
	for _, action := range []Action{Custom, Audit, Deny, Allow} {
		for i, p := range v.policies {
			if p.Action != action {
				continue
			}
			// CUSTOM rules see the original headers, as in Decide.
			f.Late()
			if p.Authorization.Action == Custom {
				f.Early()
			}
			base := Tried{Policy: p.Ref, Action: action, DryRun: p.DryRun, Rule: -1}
			if len(v.compiled[i]) == 0 {
				base.Why = "the policy has no rules, so it never matches"
				if len(p.Authorization.Rules) > 0 {
					base.Why = "none of its rules can match here: their fields are not visible to this enforcer"
				}
				t.Tried = append(t.Tried, base)
			}
			for j := range v.compiled[i] {
				r := &v.compiled[i][j]
				x := base
				x.Rule = r.Index
				x.Fields, x.Why = r.Fails(f)
				x.Matched = x.Why == ""
				switch {
				case x.Matched && p.Instead != "":
					x.Why = "matches. " + p.Instead
				case x.Matched:
					x.Why = "matches"
				}
				named := t.Decision.Policy != nil && *t.Decision.Policy == x.Policy && t.Decision.Rule == x.Rule
				x.Decided = named && x.Matched && !x.DryRun
				t.Audited = t.Audited || (x.Matched && action == Audit)
				t.Tried = append(t.Tried, x)
			}
		}
	}
}

// dryRun decides as if dry-run policies were enforced; nil if there are none.
func (e *Effective) dryRun(q Query) *Decision {
	if !slices.ContainsFunc(e.expanded, func(a *Authorization) bool { return a.DryRun }) {
		return nil
	}
	s := *e.set
	s.Authorizations = slices.Clone(s.Authorizations)
	for i, a := range s.Authorizations {
		if a.DryRun {
			live := *a
			live.DryRun = false
			s.Authorizations[i] = &live
		}
	}
	x, err := NewEffective(&s)
	if err != nil {
		return nil // unreachable: the set was accepted, and this one differs only by a flag
	}
	return new(x.Decide(q))
}

// reason explains the decision in one sentence.
func (e *Effective) reason(d Decision, q *Query, v *ruleIndex) string {
	if why := e.portReason(d); why != "" {
		return why
	}
	var policy string
	if d.Policy != nil {
		policy = d.Policy.String()
	}
	switch {
	case d.Why == whyPlain:
		return fmt.Sprintf("denied: the connection is plaintext, and %s requires mTLS on port %d (STRICT)",
			policy, q.Destination.Port())
	case d.Why == whyTLS:
		return fmt.Sprintf("denied: the connection is mTLS, and %s requires plaintext on port %d (DISABLE)",
			policy, q.Destination.Port())
	case d.Why == whyToken:
		return fmt.Sprintf("denied: %s rejects the request's token: %s", policy, q.Request.BadToken)
	case d.Why == whyNoToken:
		rule := e.missingToken(q.Request)
		return fmt.Sprintf("denied: rule %d of %s requires a token from %s, and the request has none in %s",
			d.Rule, policy, cmp.Or(rule.Issuer, "any issuer"), strings.Join(rule.Locations(), " or "))
	case d.Why == whyNoneMatches:
		return fmt.Sprintf("denied: %s to this workload, and none matches",
			text.Phrase(v.allows, "ALLOW policy applies", "ALLOW policies apply"))
	case d.Why == whyCustom:
		return fmt.Sprintf("denied: rule %d of %s matches, and provider %s denies it", d.Rule, policy, d.Provider)
	case d.Outcome == NeedsExternal:
		return fmt.Sprintf("provider %s decides: rule %d of %s matches, and no other policy denies it", d.Provider, d.Rule, policy)
	case d.Why == whyDeny:
		return fmt.Sprintf("denied: rule %d of the DENY policy %s matches", d.Rule, policy)
	case d.Outcome == Allowed && d.Policy != nil:
		return fmt.Sprintf("allowed: rule %d of the ALLOW policy %s matches, and no DENY policy does", d.Rule, policy)
	case d.Outcome == Denied:
		return "denied: " + d.Why
	}
	if len(e.set.Authorizations) == 0 {
		return "allowed: no AuthorizationPolicy applies to this workload"
	}
	return "allowed: no policy denies it, and no ALLOW policy applies to this workload"
}
