package policyserver

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// This file finds the policies that an Envoy has, but cannot enforce as written at the edge of the mesh.

const fixProxies = "; declare how many proxies stand in front with the label " + gateway.ProxiesLabel

// edge is a cohort's workload as clients outside the mesh meet it.
type edge struct {
	gateway.Edge
	set *policy.Set
	// opaque has the ports on which a gateway's proxy sees no HTTP, and whether they may carry HTTPS.
	opaque map[uint16]bool
}

// edgeOf returns nil if the cohort has no Envoy that an agent serves. set may be nil.
func (s *survey) edgeOf(c cohort, set *policy.Set) *edge {
	if set == nil || !c.enforcer.HasAgent() {
		return nil
	}
	w := &set.Workload
	e := &edge{Edge: w.Edge(), set: set, opaque: map[uint16]bool{}}
	if !e.Gateway || s.mesh.proxies.OpaquePorts == nil {
		return e
	}
	maps.Copy(e.opaque, s.mesh.proxies.OpaquePorts(c.cluster, w.Namespace, w.Name))
	for _, p := range set.Ports {
		if p.Protocol == policy.ProtocolTLS || p.Protocol == policy.ProtocolOpaque {
			e.opaque[p.Port] = p.Protocol == policy.ProtocolTLS
		}
	}
	maps.DeleteFunc(e.opaque, func(port uint16, _ bool) bool { return e.Terminates(port) })
	return e
}

// judge returns the verdict on an object. It replaces u.Verdict, which comes from the table of enforcement, if the
// object cannot work as written at the edge. e may be nil.
func (e *edge) judge(u use) enforcement.Verdict {
	v := u.Verdict
	if e == nil || u.row.Advisory || v.Gap() {
		return v
	}
	outcome := enforcement.NotEnforced
	reason := ""
	if u.row == enforcement.Tokens {
		for _, port := range slices.Sorted(maps.Keys(e.opaque)) {
			if e.opaque[port] {
				reason = seesNoHTTP(port, "it checks no token")
				break
			}
		}
	} else if u.authorization != nil {
		outcome, reason = e.authorization(u.authorization)
	}
	if reason != "" {
		v.Outcome = outcome
		v.Reason = reason
	}
	return v
}

// authorization returns what becomes of a policy and why, or no reason if it holds as written.
func (e *edge) authorization(a *policy.Authorization) (_ enforcement.Outcome, reason string) {
	remote := slices.ContainsFunc(a.Rules, func(r policy.Rule) bool {
		return hasField(r, func(f policy.Field) bool { return f == policy.FieldRemoteIP })
	})
	switch {
	// No rule tests remoteIpBlocks, or a valid label says how to find the client's address.
	case !remote || (e.Declared && e.Err == nil):
	case e.Err != nil:
		return enforcement.NotEnforced, "remoteIpBlocks may match the direct peer, because the " + e.Err.Error()
	case e.Gateway:
		return enforcement.NotEnforced,
			"the gateway trusts no X-Forwarded-For, so remoteIpBlocks matches the direct peer" + fixProxies
	case acceptsPlaintext(&e.set.Peer):
		return enforcement.NotEnforced,
			"a client outside the mesh can choose its address for remoteIpBlocks with X-Forwarded-For" + fixProxies
	}
	for _, port := range slices.Sorted(maps.Keys(e.opaque)) {
		for _, r := range a.Rules {
			if !r.CoversPort(port) || !hasField(r, func(f policy.Field) bool { return !policy.TCP.Sees(f) }) {
				continue
			}
			if a.Action == policy.Allow {
				return enforcement.Closes, seesNoHTTP(port, "a rule with HTTP fields admits nothing")
			}
			return enforcement.Closes, seesNoHTTP(port, "it ignores a rule's HTTP fields and matches more")
		}
	}
	return "", ""
}

func seesNoHTTP(port uint16, effect string) string {
	return fmt.Sprintf("the gateway's proxy sees no HTTP on port %d, so %s there; "+
		"let it terminate TLS with the label %s", port, effect, gateway.HTTPSLabel)
}

func acceptsPlaintext(p *policy.PeerModes) bool {
	modes := slices.AppendSeq([]policy.Mode{p.Mode}, maps.Values(p.Ports))
	return slices.ContainsFunc(modes, func(m policy.Mode) bool { return m != policy.Strict })
}

func hasField(r policy.Rule, is func(policy.Field) bool) bool {
	return slices.ContainsFunc(r.AllMatches(), func(m policy.Match) bool { return is(m.Field) })
}
