package explain

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
)

// Coverage says how much of a workload a kind of protection covers. The values are part of the admin API.
type Coverage string

// The extents.
const (
	CoversNone Coverage = "none"
	CoversPart Coverage = "part"
	CoversAll  Coverage = "all"
)

// With returns the extent of two parts of a workload together, such as pods with different policies.
func (e Coverage) With(other Coverage) Coverage {
	if e != other {
		return CoversPart
	}
	return e
}

// MutualTLSCoverage returns on how many ports the workload requires a client certificate, by its mode or by Linkerd's
// grants.
func MutualTLSCoverage(set *policy.Set) Coverage {
	return onPorts(set, func(port uint16) bool {
		mode, _ := set.Peer.At(port)
		return mode == policy.Strict || !hasGrant(set.Port(port), func(g *policy.Grant) bool {
			return g.Clients == policy.ClientsAll || g.Clients == policy.ClientsTLS
		})
	})
}

// AuthorizationCoverage returns CoversAll if the workload denies what no policy allows, and CoversPart if its policies
// only deny some requests or restrict some ports.
func AuthorizationCoverage(set *policy.Set) Coverage {
	var allows, allowsAll bool
	denies := len(policy.RequiredRules(set.Requests)) > 0
	for _, a := range set.Authorizations {
		switch {
		case a.Broken != "": // denies everything
			return CoversAll
		case a.DryRun || a.Action == policy.Audit: // these restrict nothing
		case strings.HasPrefix(a.Ref.Name, "chancery:"): // the server's own denial of revoked identities
		case a.Action == policy.Allow:
			allows = true
			allowsAll = allowsAll || slices.ContainsFunc(a.Rules, matchesAll)
		case a.Action == policy.Deny && slices.ContainsFunc(a.Rules, matchesAll):
			return CoversAll
		default:
			denies = denies || len(a.Rules) > 0
		}
	}
	if allows && !allowsAll {
		return CoversAll
	}
	ports := onPorts(set, func(port uint16) bool {
		// Linkerd's default policies admit the whole cluster or mesh, although no policy names it.
		return !slices.ContainsFunc(set.Port(port).Grants, func(g *policy.Grant) bool {
			return g.Open() || g.Ref.Kind == policy.KindDefault
		})
	})
	if denies && ports == CoversNone {
		return CoversPart
	}
	return ports
}

func matchesAll(r policy.Rule) bool { return len(r.From)+len(r.To)+len(r.When) == 0 }

// hasGrant tests the grants of a port and its routes, except for the grant of the kubelet's probes.
func hasGrant(p *policy.PortPolicy, test func(*policy.Grant) bool) bool {
	return slices.ContainsFunc(p.Grants, test) || slices.ContainsFunc(p.Routes, func(r *policy.Route) bool {
		return r.Ref != policy.Default(policy.DefaultProbe) && slices.ContainsFunc(r.Grants, test)
	})
}

// onPorts returns whether all, some or none of the ports pass a test. It tests each port that has a mode or a policy of
// its own, and one that stands for the others.
func onPorts(set *policy.Set, test func(port uint16) bool) Coverage {
	ports := []uint16{0}
	if len(set.Peer.Ports)+len(set.Ports) > 0 {
		ports = witness.Ports(nil, set)
	}
	switch all := len(ports); len(slices.DeleteFunc(ports, test)) { // how many ports fail
	case 0:
		return CoversAll
	case all:
		return CoversNone
	}
	return CoversPart
}
