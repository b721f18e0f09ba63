package ztunnel

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/policy"
)

// Config is ztunnel's configuration for one workload.
type Config struct {
	// Authorizations in the order of their keys, NAMESPACE/NAME.
	Authorizations []*istiosecurity.Authorization
	// DryRuns are the dry-run policies, in the order of their keys, which are not in References. ztunnel logs their
	// decisions. Never send them to a version before 1.29, which would enforce them.
	DryRuns []*istiosecurity.Authorization
	// References are the keys of the WORKLOAD_SELECTOR authorizations, which the Workload resource must name. Send
	// policies first: ztunnel does not enforce a referenced policy that it has not received.
	References []string
	// Problems describe the parts of the policies that ztunnel cannot express, and their effect.
	Problems []policy.Problem
}

// Compile returns ztunnel's configuration for a workload's policies. It is deterministic.
func Compile(e *policy.Effective) *Config {
	set := e.Set()
	policies, problems := e.For(policy.Ztunnel)
	c := &Config{Problems: slices.Clone(problems)}
	r := renderer{domains: slices.Concat(set.Mesh.TrustDomains, set.Mesh.Federated)}
	for _, p := range policies {
		switch {
		case p.Action == policy.Audit: // it decides nothing, so it is left out
		case p.DryRun:
			a := (&renderer{domains: r.domains}).authorization(p) // its problems affect no connection
			a.DryRun = true
			c.DryRuns = append(c.DryRuns, a)
		default:
			c.Authorizations = append(c.Authorizations, r.authorization(p))
		}
	}
	if a := peer(set.Peer, set.Mesh.RootNamespace); a != nil {
		c.Authorizations = append(c.Authorizations, a)
	}
	c.Problems = append(c.Problems, r.problems...)
	byKey := func(x, y *istiosecurity.Authorization) int { return cmp.Compare(key(x), key(y)) }
	slices.SortFunc(c.Authorizations, byKey)
	slices.SortFunc(c.DryRuns, byKey)
	for _, a := range c.Authorizations {
		if a.Scope == istiosecurity.Scope_WORKLOAD_SELECTOR {
			c.References = append(c.References, key(a))
		}
	}
	return c
}

// key is how ztunnel and Workload resources name a policy.
func key(a *istiosecurity.Authorization) string { return a.Namespace + "/" + a.Name }

// name returns the object's name. The denial for an invalid object of another kind must not replace an
// AuthorizationPolicy with the same name, so its name has an underscore, which object names cannot.
func name(ref policy.Ref) string {
	if ref.Kind == "" || ref.Kind == "AuthorizationPolicy" {
		return ref.Name
	}
	if ref.Kind == policy.KindPort {
		return "port_" + ref.Name
	}
	return "invalid_" + strings.ToLower(ref.Kind) + "_" + ref.Name
}

// authorization converts one policy. Every action other than ALLOW becomes DENY.
func (r *renderer) authorization(p *policy.Enforced) *istiosecurity.Authorization {
	a := &istiosecurity.Authorization{Name: name(p.Ref), Namespace: p.Ref.Namespace, Scope: scope(p.Target)}
	if p.Ref.Kind == policy.KindPort {
		a.Scope = istiosecurity.Scope_WORKLOAD_SELECTOR // also for a workload without labels
	}
	if p.Action != policy.Allow {
		a.Action = istiosecurity.Action_DENY
	}
	for _, rule := range p.Rules {
		a.Groups = append(a.Groups, r.groups(rule.Rule)...)
	}
	return a
}

// scope returns ztunnel's scope for a policy's target.
func scope(t policy.Target) istiosecurity.Scope {
	switch {
	case len(t.Labels) > 0 || len(t.Refs) > 0:
		return istiosecurity.Scope_WORKLOAD_SELECTOR
	case t.Namespace == "":
		return istiosecurity.Scope_GLOBAL
	}
	return istiosecurity.Scope_NAMESPACE
}
