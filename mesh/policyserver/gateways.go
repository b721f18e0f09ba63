package policyserver

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// edgeProxy is a workload's Envoy as clients outside the mesh meet it. It finds the policies that the Envoy has, but
// cannot enforce as written: those that need the client's address, and those that need HTTP where it sees none.
type edgeProxy struct {
	labels           gateway.Edge // what the workload's labels say about its place
	acceptsPlaintext bool         // some port is not STRICT
	// nonHTTPPorts has the ports on which a gateway's proxy sees no HTTP. Those with policy.ProtocolTLS may carry
	// HTTPS, and the others have policy.ProtocolOpaque.
	nonHTTPPorts map[uint16]policy.Protocol
}

// newEdgeProxy describes the Envoy of the workload that has a set. servicePorts returns the non-HTTP ports that a pod's
// Services declare. It is nil if Services are not watched.
func newEdgeProxy(
	cluster string, set *policy.Set, servicePorts func(cluster, namespace, pod string) map[uint16]policy.Protocol,
) *edgeProxy {
	w := &set.Workload
	modes := slices.AppendSeq([]policy.Mode{set.Peer.Mode}, maps.Values(set.Peer.Ports))
	e := &edgeProxy{
		labels:           w.Edge(),
		acceptsPlaintext: slices.ContainsFunc(modes, func(m policy.Mode) bool { return m != policy.Strict }),
		nonHTTPPorts:     map[uint16]policy.Protocol{},
	}
	if !e.labels.Gateway {
		return e
	}
	if servicePorts != nil {
		maps.Copy(e.nonHTTPPorts, servicePorts(cluster, w.Namespace, w.Name))
	}
	for _, p := range set.Ports { // Linkerd's Servers take precedence
		if p.Protocol == policy.ProtocolTLS || p.Protocol == policy.ProtocolOpaque {
			e.nonHTTPPorts[p.Port] = p.Protocol
		}
	}
	// A proxy that terminates TLS sees the HTTP inside.
	maps.DeleteFunc(e.nonHTTPPorts, func(port uint16, _ policy.Protocol) bool { return e.labels.Terminates(port) })
	return e
}

// correct returns the verdict v on a policy, or a gap if the policy cannot work as written at the edge. kind is the
// policy's kind of restriction, and a is the policy if it is an authorization.
func (e *edgeProxy) correct(
	v enforcement.Verdict, kind *enforcement.Restriction, a *policy.Authorization,
) enforcement.Verdict {
	gap := func(outcome enforcement.Outcome, reason string) enforcement.Verdict {
		v.Outcome = outcome
		v.Reason = reason
		return v
	}
	switch {
	case kind == enforcement.Tokens:
		if why := e.whyTokensAreUnchecked(); why != "" {
			return gap(enforcement.NotEnforced, why)
		}
	case a != nil:
		if why := e.whyRemoteIPIsUnreliable(a); why != "" {
			return gap(enforcement.NotEnforced, why)
		}
		if why := e.whyHTTPRulesClose(a); why != "" {
			return gap(enforcement.Closes, why)
		}
	}
	return v
}

// whyTokensAreUnchecked names the first port on which HTTPS passes through with its tokens, or returns "".
func (e *edgeProxy) whyTokensAreUnchecked() string {
	for _, port := range slices.Sorted(maps.Keys(e.nonHTTPPorts)) {
		if e.nonHTTPPorts[port] == policy.ProtocolTLS {
			return seesNoHTTP(port, "it checks no token")
		}
	}
	return ""
}

// whyRemoteIPIsUnreliable says why a policy's remoteIpBlocks may not test the client's address. It returns "" if the
// policy has none, or if they do.
func (e *edgeProxy) whyRemoteIPIsUnreliable(a *policy.Authorization) string {
	const fix = "; declare how many proxies stand in front with the label " + gateway.ProxiesLabel
	testsRemoteIP := slices.ContainsFunc(a.Rules, func(r policy.Rule) bool {
		return hasField(r, func(f policy.Field) bool { return f == policy.FieldRemoteIP })
	})
	switch {
	case !testsRemoteIP:
		return ""
	case e.labels.Err != nil:
		return "remoteIpBlocks may match the direct peer, because the " + e.labels.Err.Error()
	case e.labels.Declared: // a valid label says how to find the client's address
		return ""
	case e.labels.Gateway:
		return "the gateway trusts no X-Forwarded-For, so remoteIpBlocks matches the direct peer" + fix
	case e.acceptsPlaintext:
		return "a client outside the mesh can choose its address for remoteIpBlocks with X-Forwarded-For" + fix
	}
	return ""
}

// whyHTTPRulesClose names the first non-HTTP port that a rule with HTTP fields covers, or returns "".
func (e *edgeProxy) whyHTTPRulesClose(a *policy.Authorization) string {
	needsHTTP := func(f policy.Field) bool { return !policy.TCP.Sees(f) }
	effect := "it ignores a rule's HTTP fields and matches more"
	if a.Action == policy.Allow {
		effect = "a rule with HTTP fields admits nothing"
	}
	for _, port := range slices.Sorted(maps.Keys(e.nonHTTPPorts)) {
		for _, r := range a.Rules {
			if r.CoversPort(port) && hasField(r, needsHTTP) {
				return seesNoHTTP(port, effect)
			}
		}
	}
	return ""
}

func seesNoHTTP(port uint16, effect string) string {
	return fmt.Sprintf("the gateway's proxy sees no HTTP on port %d, so %s there; "+
		"let it terminate TLS with the label %s", port, effect, gateway.HTTPSLabel)
}

func hasField(r policy.Rule, is func(policy.Field) bool) bool {
	return slices.ContainsFunc(r.AllMatches(), func(m policy.Match) bool { return is(m.Field) })
}
