package destinationrule

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// share is the rules that one namespace has for one service. The limits apply to each share.
type share struct {
	namespace string
	groups    []*group // the most specific host first
	exports   bool     // it is the service's namespace or the root namespace
	// size counts the rules that would be sent, and wildcardSize those of them that have a wildcard.
	size, wildcardSize int
	exceeded           string // the limit that closes it, if any
}

// matching calls f with the groups of each pattern that matches a host, in order of precedence: first the invalid rules
// without a host, then the host itself, and then its wildcards from the longest to "*".
func (x *Index) matching(host string, f func(byNamespace map[string]*group, wildcard bool)) {
	f(x.groups[""], true)
	f(x.groups[host], false)
	const longestSuffix = 255 // of a valid rule; the host may be far longer
	for i := max(len(host)-longestSuffix, 0); x.wildcards && i <= len(host); i++ {
		f(x.groups["*"+host[i:]], true)
	}
}

func (s *share) add(g *group, wildcard bool) {
	size := g.ownSize
	if s.exports {
		size += g.exportedSize
	}
	s.groups = append(s.groups, g)
	s.size += size
	if wildcard {
		s.wildcardSize += size
	}
}

// Cost describes the rules that a service's own namespace has for it.
type Cost struct {
	// Bytes is the size of all of them, and Largest that of the TLS settings of one.
	Bytes, Largest int
	// Variants is the number of different settings that clients may get from them.
	Variants int
}

// Cost returns the cost of a service's own rules. It does not depend on any other namespace.
func (x *Index) Cost(service registry.Name) (c Cost) {
	s := share{exports: true}
	x.matching(x.hostOf(service), func(byNamespace map[string]*group, wildcard bool) {
		if g := byNamespace[service.Namespace]; g != nil {
			s.add(g, wildcard)
		}
	})
	if s.size > maxServiceBytes {
		return Cost{}
	}
	for _, g := range s.groups {
		c.Largest = max(c.Largest, g.largest)
		c.Variants += g.variants
	}
	c.Bytes = s.size
	return c
}

// For returns a service's rules in Istio's order: a client uses one of its own namespace, or else one that the
// service's namespace exports to it, or else one of the root namespace. The service has the given number of ports.
func (x *Index) For(service registry.Name, ports int) (rules []mesh.Rule, problems []Problem) {
	return x.rulesOf(x.shares(x.hostOf(service), service.Namespace, ports), service.Namespace)
}

// ForHost returns the rules, in the order of For, for a host outside the mesh that is open to the clients of a
// namespace or, with "", to all. Its rules are copied the given number of times. used are the objects that they come
// from.
func (x *Index) ForHost(
	host, namespace string, copies int,
) (rules []mesh.Rule, used []*registry.Object, problems []Problem) {
	owner := cmp.Or(namespace, x.config.RootNamespace)
	shares := x.shares(host, owner, copies)
	maps.DeleteFunc(shares, func(_ string, s *share) bool { return namespace != "" && !s.exports })
	for _, s := range shares {
		for _, g := range s.groups {
			for _, r := range g.rules {
				used = append(used, r.Object)
			}
		}
	}
	rules, problems = x.rulesOf(shares, x.config.RootNamespace) // another namespace has nobody to export to
	return rules, used, problems
}

// rulesOf orders the rules of the shares of a host that belongs to the namespace owner.
func (x *Index) rulesOf(shares map[string]*share, owner string) (rules []mesh.Rule, problems []Problem) {
	var closed []string
	for _, namespace := range slices.Sorted(maps.Keys(shares)) {
		s := shares[namespace]
		if s.exceeded != "" {
			closed = append(closed, namespace)
			problems = append(problems, Problem{s.largest(), s.exceeded,
				"the traffic that those rules target is closed", true})
			continue
		}
		for _, g := range s.groups {
			rules = append(rules, g.own...)
		}
	}
	if closed != nil {
		rules = append(rules, mesh.Rule{Namespaces: closed, TLS: mesh.ClosedTLS()})
	}
	for _, namespace := range slices.Compact([]string{owner, x.config.RootNamespace}) {
		s := shares[namespace]
		if s == nil {
			continue
		}
		for _, g := range s.groups {
			if s.exceeded != "" && len(g.exported) > 0 {
				return append(rules, mesh.Rule{TLS: mesh.ClosedTLS()}), problems
			}
			rules = append(rules, g.exported...)
			for _, o := range g.withFiles {
				problems = append(problems, Problem{o, "it is exported and names files, which only a client's own " +
					"namespace and the root namespace may", "its Services are closed for other namespaces", true})
			}
		}
	}
	return rules, problems
}

// largest returns a rule of the share's largest group.
func (s *share) largest() *registry.Object {
	return slices.MaxFunc(s.groups, func(a, b *group) int { return a.ownSize - b.ownSize }).rules[0].Object
}

func exceed(what string, limit int) string { return fmt.Sprintf("%s exceed %d bytes", what, limit) }

// shares returns the share of each namespace that has rules for a host of the namespace owner, with the limits applied.
func (x *Index) shares(host, owner string, ports int) map[string]*share {
	shares := map[string]*share{}
	x.matching(host, func(byNamespace map[string]*group, wildcard bool) {
		for namespace, g := range byNamespace {
			if shares[namespace] == nil {
				exports := namespace == owner || namespace == x.config.RootNamespace
				shares[namespace] = &share{namespace: namespace, exports: exports}
			}
			shares[namespace].add(g, wildcard)
		}
	})
	var clients []*share
	for _, s := range shares {
		switch {
		case s.size > maxServiceBytes:
			s.exceeded = exceed("the namespace's rules for one service", maxServiceBytes)
		case s.exports: // the remaining limits are only for client namespaces
		case s.wildcardSize > maxWildcardBytes:
			s.exceeded = exceed("the namespace's wildcard rules for a service of another", maxWildcardBytes)
		case s.size*ports > maxCopiedBytes:
			s.exceeded = exceed("the namespace's rules for a service, times its ports,", maxCopiedBytes)
		default:
			clients = append(clients, s)
		}
	}
	// The smallest shares come first, so that the largest are closed.
	slices.SortFunc(clients, func(a, b *share) int {
		return cmp.Or(a.size-b.size, cmp.Compare(a.namespace, b.namespace))
	})
	total := 0
	for _, s := range clients {
		total += s.size
		if total > maxClientsBytes {
			s.exceeded = exceed("the rules of all namespaces for one service", maxClientsBytes)
		}
	}
	return shares
}
