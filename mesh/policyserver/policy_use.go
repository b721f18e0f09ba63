package policyserver

import (
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/policy"
)

// policyUse is an object in a workload's set, with the verdict on it.
type policyUse struct {
	policy.Ref
	row *enforcement.Restriction // its kind of restriction in the table of enforcement
	// harmless marks an object that restricts nothing itself, or that another finding covers.
	harmless bool
	field    string // its first field that ztunnel cannot see
	// authorization is the object, if it is of that kind.
	authorization *policy.Authorization
	targets       []policy.TargetRef

	enforcement.Verdict
	outside bool // see objectCoverage
}

// usesOf returns each object of a set once, with its row of the table.
func usesOf(set *policy.Set, ztunnel bool, required map[policy.Ref][]policy.Ref) (all []policyUse) {
	if set == nil {
		return nil
	}
	seen := map[policy.Ref]bool{}
	add := func(u policyUse) {
		if !seen[u.Ref] {
			seen[u.Ref] = true
			all = append(all, u)
		}
	}
	for _, a := range set.Authorizations {
		add(useOf(a, ztunnel))
	}
	for _, r := range set.Requests {
		add(policyUse{Ref: r.Ref, row: enforcement.Tokens, targets: r.Target.Refs})
	}
	for _, mode := range set.Peer.Ports {
		if mode == policy.Strict && set.Peer.PortsFrom != nil {
			add(policyUse{Ref: *set.Peer.PortsFrom, row: enforcement.Strict})
		}
	}
	if from := set.Peer.From; from != nil {
		add(policyUse{Ref: *from, row: enforcement.Strict, harmless: set.Peer.Mode != policy.Strict})
	}
	if from := set.Peer.PortsFrom; from != nil {
		add(policyUse{Ref: *from, row: enforcement.Strict, harmless: true})
	}
	for _, p := range set.Ports {
		if p.Ref != policy.Default("all-unauthenticated") && p.Ref != policy.Default("audit") {
			add(policyUse{Ref: p.Ref, row: enforcement.LinkerdPorts})
		}
		row := enforcement.LinkerdPorts
		grants := slices.Clip(p.Grants)
		if ztunnel && closedByRoutes(set, &p) {
			row = enforcement.LinkerdRoutes
		}
		for _, route := range p.Routes {
			grants = append(grants, route.Grants...)
			if route.Ref.Kind != policy.KindDefault {
				add(policyUse{Ref: route.Ref, row: row, harmless: row == enforcement.LinkerdPorts})
			}
		}
		for _, g := range grants {
			if g.Ref.Kind != policy.KindDefault && !seen[g.Ref] {
				for _, ref := range append(slices.Clip(required[g.Ref]), g.Ref) {
					add(policyUse{Ref: ref, row: row, harmless: true})
				}
			}
		}
	}
	return all
}

// useOf finds the row of an authorization. Only ztunnel tells the rows of ALLOW and DENY apart.
func useOf(a *policy.Authorization, ztunnel bool) policyUse {
	u := policyUse{
		Ref: a.Ref, row: enforcement.Authorization, harmless: a.Ref.Name == enforcement.RevokedPolicy,
		authorization: a, targets: a.Target.Refs,
	}
	switch {
	case a.Broken != "": // it denies, whatever its action
	case a.DryRun:
		u.row = enforcement.DryRun
	case a.Action == policy.Audit:
		u.row = enforcement.Audit
	case a.Action == policy.Custom:
		u.row = enforcement.Custom
	case ztunnel:
		if unseen := policy.Inexpressible(a, policy.Ztunnel); len(unseen) > 0 {
			u.row = enforcement.HTTPDeny
			u.field = unseen[0].Field
			if a.Action == policy.Allow {
				u.row = enforcement.HTTPAllow
			}
		}
	}
	return u
}

// closedByRoutes reports whether a port has routes, and ztunnel would refuse even a client that is granted everything.
func closedByRoutes(set *policy.Set, p *policy.PortPolicy) bool {
	if !slices.ContainsFunc(p.Routes, func(r *policy.Route) bool { return r.Ref.Kind != policy.KindDefault }) {
		return false
	}
	open := *p
	open.Grants = []*policy.Grant{{Ref: p.Ref, Clients: policy.ClientsAll}}
	e, err := policy.NewEffective(&policy.Set{
		Workload: set.Workload, Mesh: set.Mesh, Peer: policy.PeerModes{Mode: policy.Permissive},
		Ports: []policy.PortPolicy{open},
	})
	if err != nil {
		return true // ztunnel is then sent a denial
	}
	denials, _ := e.For(policy.Ztunnel)
	return len(denials) > 0
}
