package meshconsole

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// rule is a row of a workload's rules. One entry of From and one of To must match; an empty list matches anything.
type rule struct {
	Action   policy.Action
	Policy   policy.Ref
	Index    int // -1 if the row is not one of several
	DryRun   bool
	From, To []string
	When     string
	Note     string // replaces From, To and When
}

// rulesOf lists a set's rules in the order of evaluation.
func rulesOf(set *policy.Set) (all []rule) {
	for _, action := range []policy.Action{policy.Custom, policy.Audit, policy.Deny, policy.Allow} {
		for _, a := range set.Authorizations {
			if a.Action == action {
				all = append(all, authorizationRules(a)...)
			}
		}
	}
	// The remaining rows come from Linkerd's policies, which grant access by port and route.
	for _, p := range set.Ports {
		port := "any other port"
		if p.Port != 0 {
			port = fmt.Sprint("port ", p.Port)
		}
		if p.Broken != "" {
			all = append(all, rule{Action: policy.Deny, Policy: p.Ref, Index: -1, Note: port + " is closed: " + p.Broken})
			continue
		}
		before := len(all)
		for _, g := range p.Grants {
			all = append(all, grantRule(g, port))
		}
		for _, r := range p.Routes {
			for _, g := range r.Grants {
				all = append(all, grantRule(g, port+", "+r.Ref.String()))
			}
		}
		if len(all) == before {
			all = append(all, rule{Action: policy.Deny, Policy: p.Ref, Index: -1, Note: "nothing grants access to " + port})
		}
	}
	return all
}

// authorizationRules returns a row for each rule of a policy, or one row with a note if it is invalid or has none.
func authorizationRules(a *policy.Authorization) (all []rule) {
	base := rule{Action: a.Action, Policy: a.Ref, Index: -1, DryRun: a.DryRun}
	switch {
	case a.Broken != "":
		base.Action = policy.Deny
		base.Note = "invalid, so it denies everything: " + a.Broken
		return []rule{base}
	case len(a.Rules) == 0:
		base.Note = "no rules, so it never matches"
		return []rule{base}
	}
	for i, r := range a.Rules {
		row := base
		row.Index = i
		row.When = clauseText(r.When)
		row.From = collect.Map(r.From, func(c policy.Clause) string { return cmp.Or(clauseText(c), "any caller") })
		row.To = collect.Map(r.To, func(c policy.Clause) string { return cmp.Or(clauseText(c), "any request") })
		all = append(all, row)
	}
	return all
}

// clauseText describes a clause, in the form "FIELD is A or B, and FIELD is not C".
func clauseText(c policy.Clause) string {
	var parts []string
	for _, m := range c {
		field := strings.Join(append([]string{string(m.Field)}, m.Key...), " ")
		if len(m.Values) > 0 {
			parts = append(parts, field+" is "+patterns(m.Values, " or "))
		}
		if len(m.Not) > 0 {
			parts = append(parts, field+" is not "+patterns(m.Not, " nor "))
		}
	}
	return strings.Join(parts, ", and ")
}

func patterns(values []policy.Value, separator string) string {
	return strings.Join(collect.Map(values, policy.Value.Pattern), separator)
}

// grantRule returns the row for one of Linkerd's grants. to describes the port and the route.
func grantRule(g *policy.Grant, to string) rule {
	row := rule{Action: policy.Allow, Policy: g.Ref, Index: -1, To: []string{to},
		From: slices.Concat(g.IDs, g.Accounts, g.Names)}
	if len(row.From) == 0 {
		row.From = []string{"clients: " + string(g.Clients)}
	}
	var networks []string
	for _, n := range g.Networks {
		text := n.Net.String()
		if len(n.Except) > 0 {
			text += fmt.Sprint(" except ", n.Except)
		}
		networks = append(networks, text)
	}
	if len(networks) > 0 {
		row.When = "source is in " + strings.Join(networks, " or ")
	}
	return row
}
