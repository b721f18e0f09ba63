package policy

import (
	"fmt"
	"slices"
)

// Trace is a decision with all that led to it.
type Trace struct {
	Decision Decision `json:"decision"`
	// Why in words, with names.
	Why string `json:"why"`
	// Mode of the port, and the object that says so.
	Mode     Mode `json:"mode"`
	ModeFrom *Ref `json:"modeFrom,omitempty"`
	// Path as policies see it, where it is not the one of the request.
	Path string `json:"path,omitempty"`
	// Tried are all rules, in the order in which they are asked: CUSTOM, AUDIT, DENY, ALLOW; in each by namespace and name.
	Tried []Tried `json:"tried,omitempty"`
	// DryRun is what would be decided if the policies of dry runs counted; nil if there are none.
	DryRun *Decision `json:"dryRun,omitempty"`
	// Audited: an AUDIT policy matches.
	Audited bool `json:"audited,omitempty"`
	// Problems are what the enforcer cannot express of these policies.
	Problems []Problem `json:"problems,omitempty"`
}

// Tried is what became of one rule.
type Tried struct {
	Policy Ref    `json:"policy"`
	Action Action `json:"action"` // that is taken: of a policy that denies in place of what it says, DENY
	// DryRun: decides nothing.
	DryRun bool `json:"dryRun,omitempty"`
	// Rule of Policy from 0; -1 for a policy of which there is no rule.
	Rule    int  `json:"rule"`
	Matched bool `json:"matched"`
	// Decided: this rule made the decision.
	Decided bool `json:"decided,omitempty"`
	// Fields that did not match, such as spec.rules[0].to[0].operation.paths: of each entry of from and to the first, and the first of when.
	Fields []string `json:"fields,omitempty"`
	Why    string   `json:"why"`
}

// Explain decides as Decide does, and tells how it came to that.
func (e *Effective) Explain(q Query) Trace {
	normalize(&q)
	t := Trace{Decision: e.Decide(q)}
	t.Mode, t.ModeFrom = e.Mode(q.Destination.Port())
	v := e.ready(q.Capability)
	t.Problems = e.view(q.Capability).problems
	var f Facts
	taken := f.Read(&q, e.world(&q, t.Mode))
	if q.Request != nil && f.Path() != q.Request.Path {
		t.Path = f.Path()
	}
	if _, denied := transport(&q, t.Mode, t.ModeFrom); !denied && taken {
		t.try(v, &f)
		t.DryRun = e.dryRun(q)
	}
	t.Why = t.words(e, &q, v)
	return t
}

// try asks all rules.
func (t *Trace) try(v *ready, f *Facts) {
	for _, action := range []Action{Custom, Audit, Deny, Allow} {
		for i, p := range v.policies {
			if p.Action != action {
				continue
			}
			if f.Late(); p.Authorization.Action == Custom {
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
				x.Decided = !x.DryRun && x.Matched && t.Decision.Policy != nil && *t.Decision.Policy == x.Policy && t.Decision.Rule == x.Rule
				t.Audited = t.Audited || x.Matched && action == Audit
				t.Tried = append(t.Tried, x)
			}
		}
	}
}

// dryRun decides as if dry runs counted; nil if there are none.
func (e *Effective) dryRun(q Query) *Decision {
	if !slices.ContainsFunc(e.expanded, func(a *Authorization) bool { return a.DryRun }) {
		return nil
	}
	s := *e.set
	s.Authorizations = slices.Clone(s.Authorizations)
	for i, a := range s.Authorizations {
		if a.DryRun {
			counts := *a
			counts.DryRun = false
			s.Authorizations[i] = &counts
		}
	}
	x, err := NewEffective(&s)
	if err != nil {
		return nil // the set itself was taken, and this differs by a flag
	}
	d := x.Decide(q)
	return &d
}

// words says in one sentence why the decision is what it is.
func (t *Trace) words(e *Effective, q *Query, v *ready) string {
	d := t.Decision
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
	case d.Why == whyNoneMatches:
		return fmt.Sprintf("denied: %s and none matches", count(v.allows, "ALLOW policy applies",
			"ALLOW policies apply")+
			" to this workload,")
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

func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}
