// Package ztunneltest decides connections as ztunnel does, from its configuration, for tests and comparisons. It is
// written from ztunnel's behavior and shares no code with the compiler or Decide, so that a bug in either shows.
package ztunneltest

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/policy"
)

// Connection has the attributes of a connection that ztunnel sees.
type Connection struct {
	Source      netip.Addr
	Destination netip.AddrPort
	// Identity is the SPIFFE ID that the peer proved; empty for plain text.
	Identity string
}

// Of returns what ztunnel sees of a query.
func Of(q policy.Query) Connection {
	c := Connection{Source: q.Peer.Source, Destination: q.Destination}
	if !q.Peer.ID.IsZero() {
		c.Identity = q.Peer.ID.String()
	}
	return c
}

// Decide reports whether ztunnel lets a connection through to a workload with these policies. by is the NAMESPACE/NAME
// of the policy that decided, or empty if none did.
func Decide(policies []*istiosecurity.Authorization, c Connection) (allowed bool, by string) {
	allowing := false
	for _, p := range policies {
		if p.Action == istiosecurity.Action_DENY && !p.DryRun && Matches(p, c) {
			return false, p.Namespace + "/" + p.Name
		}
		allowing = allowing || (p.Action == istiosecurity.Action_ALLOW && !p.DryRun)
	}
	if !allowing {
		return true, ""
	}
	for _, p := range policies {
		if p.Action == istiosecurity.Action_ALLOW && !p.DryRun && Matches(p, c) {
			return true, p.Namespace + "/" + p.Name
		}
	}
	return false, ""
}

// Matches reports whether a policy's rules match.
func Matches(p *istiosecurity.Authorization, c Connection) bool {
	for _, group := range p.Groups {
		all := true
		for _, rules := range group.Rules {
			some := slices.ContainsFunc(rules.Matches, func(m *istiosecurity.Match) bool { return fits(m, c) })
			all = all && (some || len(rules.Matches) == 0)
		}
		if all {
			return true
		}
	}
	return false
}

// fits reports whether a connection satisfies every field of a match. A match without any field matches nothing.
func fits(m *istiosecurity.Match, c Connection) bool {
	asked := false
	ns, sa := account(c.Identity)
	ok := field(&asked, m.Namespaces, m.NotNamespaces, func(s *istiosecurity.StringMatch) bool { return text(s, ns) })
	ok = field(&asked, m.Principals, m.NotPrincipals, func(s *istiosecurity.StringMatch) bool {
		id, spiffe := strings.CutPrefix(c.Identity, "spiffe://")
		return spiffe && text(s, id)
	}) && ok
	ok = field(&asked, m.ServiceAccounts, m.NotServiceAccounts, func(s *istiosecurity.ServiceAccountMatch) bool {
		return c.Identity != "" && s.Namespace == ns && s.ServiceAccount == sa
	}) && ok
	ok = field(&asked, m.SourceIps, m.NotSourceIps, func(a *istiosecurity.Address) bool { return within(a, c.Source) }) && ok
	ok = field(&asked, m.DestinationIps, m.NotDestinationIps, func(a *istiosecurity.Address) bool { return within(a, c.Destination.Addr()) }) && ok
	ok = field(&asked, m.DestinationPorts, m.NotDestinationPorts, func(p uint32) bool { return p == uint32(c.Destination.Port()) }) && ok
	return asked && ok
}

// field reports whether one of the values in yes matches, if there are any, and none of those in no. It sets *asked if
// the field has any value.
func field[T any](asked *bool, yes, no []T, fits func(T) bool) bool {
	*asked = *asked || len(yes)+len(no) > 0
	return (len(yes) == 0 || slices.ContainsFunc(yes, fits)) && !slices.ContainsFunc(no, fits)
}

func text(m *istiosecurity.StringMatch, s string) bool {
	switch m := m.MatchType.(type) {
	case *istiosecurity.StringMatch_Exact:
		return s == m.Exact
	case *istiosecurity.StringMatch_Prefix:
		return strings.HasPrefix(s, m.Prefix)
	case *istiosecurity.StringMatch_Suffix:
		return strings.HasSuffix(s, m.Suffix)
	case *istiosecurity.StringMatch_Presence:
		return s != ""
	}
	return false
}

func within(a *istiosecurity.Address, ip netip.Addr) bool {
	network, ok := netip.AddrFromSlice(a.Address)
	if !ok {
		return false
	}
	p, err := network.Prefix(int(a.Length))
	return err == nil && p.Contains(ip)
}

// account returns the parts of spiffe://TD/ns/NS/sa/SA, the only shape that ztunnel knows.
func account(id string) (ns, sa string) {
	p := strings.Split(strings.TrimPrefix(id, "spiffe://"), "/")
	if len(p) != 5 || p[1] != "ns" || p[3] != "sa" {
		return "", ""
	}
	return p[2], p[4]
}
