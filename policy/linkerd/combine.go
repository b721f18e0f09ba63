package linkerd

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

const requiredField = "spec.requiredAuthenticationRefs"

// maxComparisons limits the work and memory of combining one namespace's authentications.
const maxComparisons = 1 << 18

// combiner turns the authentications that a policy requires into one grant, which admits the clients that they have in
// common. No enforcer needs to know that there were several.
type combiner struct {
	*Resolver
	budget int // the comparisons that are left
}

// grant returns what a policy grants. It is nil if no client satisfies the policy, if the policy is invalid, or if an
// authentication is unavailable: the others alone would admit too much.
func (c *combiner) grant(a *Authorization) (*policy.Grant, []policy.Problem) {
	if a.Invalid {
		return nil, nil
	}
	required, unresolved := c.required(a)
	if unresolved != nil {
		return nil, unresolved
	}
	g := &policy.Grant{Ref: a.Ref, Clients: policy.ClientsAll}
	for _, next := range required {
		cost := networkEntries(g)*networkEntries(next) + clientEntries(g)*clientEntries(next)
		if cost > c.budget {
			return nil, []policy.Problem{{Field: requiredField, Message: fmt.Sprintf("combining the namespace's "+
				"authentications takes more than %d comparisons, so the policy grants nothing; use shorter lists, or "+
				"one authentication of each kind", maxComparisons)}}
		}
		c.budget -= cost
		if !narrowNetworks(g, next.Networks) || !c.narrowClients(g, next) {
			return nil, nil
		}
	}
	return g, nil
}

// required returns what each of a policy's authentications admits, or why some are unavailable.
func (r *Resolver) required(a *Authorization) (all []*policy.Grant, unresolved []policy.Problem) {
	for i, ref := range a.Required {
		found, _ := r.spec(ref).(*Authentication)
		switch {
		case kindOf(ref) == kindServiceAccount:
			g := new(policy.Grant)
			r.settings.admit(g, []string{r.settings.Name(ref.Namespace, ref.Name)})
			all = append(all, g)
		case found == nil || found.Invalid:
			if len(unresolved) == maxProblems { // a policy may list thousands
				return nil, unresolved
			}
			state := "does not exist"
			if found != nil {
				state = "is invalid"
			}
			unresolved = append(unresolved, policy.Problem{
				Field:   index(requiredField, i),
				Message: fmt.Sprintf("%s %s, so the policy grants nothing", ref, state),
			})
		case ref.Kind == KindNetwork:
			all = append(all, &policy.Grant{Clients: policy.ClientsAll, Networks: found.Networks})
		default:
			all = append(all, &found.clients)
		}
	}
	return all, unresolved
}

func clientEntries(g *policy.Grant) int { return len(g.Names) + len(g.IDs) + len(g.Accounts) }

func networkEntries(g *policy.Grant) int {
	return collect.Sum(g.Networks, func(s policy.Subnet) int { return 1 + len(s.Except) })
}

// narrowNetworks limits a grant to some networks, and reports whether any are left. If none are, the grant must be
// discarded, because its empty list would mean all addresses.
func narrowNetworks(g *policy.Grant, to []policy.Subnet) bool {
	if len(to) == 0 {
		return true
	}
	if len(g.Networks) == 0 {
		g.Networks = to
		return true
	}
	g.Networks = CommonSubnets(g.Networks, to)
	return len(g.Networks) > 0
}

// CommonSubnets returns the networks whose addresses are in both lists, or nil.
func CommonSubnets(xs, ys []policy.Subnet) (common []policy.Subnet) {
	for _, a := range xs {
		for _, b := range ys {
			if s, ok := commonSubnet(a, b); ok {
				common = append(common, s)
			}
		}
	}
	return common
}

// commonSubnet returns the addresses that two subnets have in common, or false if there are none. Two prefixes are
// either nested or disjoint, so the result is the smaller one, with the exceptions of both.
func commonSubnet(a, b policy.Subnet) (policy.Subnet, bool) {
	if !a.Net.Overlaps(b.Net) {
		return policy.Subnet{}, false
	}
	s := policy.Subnet{Net: a.Net}
	if b.Net.Bits() > a.Net.Bits() {
		s.Net = b.Net
	}
	for _, x := range slices.Concat(a.Except, b.Except) {
		if x.Overlaps(s.Net) {
			s.Except = append(s.Except, x)
		}
	}
	return s, !slices.ContainsFunc(s.Except, func(x netip.Prefix) bool { return x.Bits() <= s.Net.Bits() })
}

// narrowClients limits a grant to the clients of another, and reports whether any are left.
func (c *combiner) narrowClients(g, to *policy.Grant) bool {
	switch {
	// to requires nothing that g does not.
	case to.Clients == policy.ClientsAll, to.Clients == policy.ClientsAuthenticated && g.Clients != policy.ClientsAll:
		return true
	case g.Clients != policy.ClientsListed: // to is the stricter of the two
		g.Clients = to.Clients
		g.Names = to.Names
		g.IDs = to.IDs
		g.Accounts = to.Accounts
		return true
	}
	g.IDs = distinct(c.admitted(to, g.IDs), c.admitted(g, to.IDs))
	g.Names = narrower(g.Names, to.Names, func(pattern, name string) bool {
		suffix, wild := strings.CutPrefix(pattern, "*")
		return pattern == name || (wild && strings.HasSuffix(name, suffix))
	})
	g.Accounts = narrower(g.Accounts, to.Accounts, func(pattern, account string) bool {
		prefix, wild := strings.CutSuffix(pattern, "*")
		byPrefix := wild && strings.HasPrefix(account, prefix)
		return pattern == account || pattern == "*/*" || byPrefix
	})
	return clientEntries(g) > 0
}

// admitted returns those of the SPIFFE IDs that a grant admits, by its IDs or by its local service accounts.
func (c *combiner) admitted(g *policy.Grant, ids []string) []string {
	if len(ids) == 0 {
		return nil
	}
	principals := g.Principals(&c.mesh)
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		id = strings.TrimPrefix(id, spiffeScheme)
		return !slices.ContainsFunc(principals, func(v policy.Value) bool {
			return v.Text == id || (v.Type == policy.Prefix && strings.HasPrefix(id, v.Text))
		})
	})
}

// narrower returns the patterns of each list that a pattern of the other covers. That is what the lists have in common,
// because two patterns are either nested or disjoint.
func narrower(a, b []string, covers func(pattern, other string) bool) []string {
	covered := func(all, by []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(x string) bool {
			return !slices.ContainsFunc(by, func(pattern string) bool { return covers(pattern, x) })
		})
	}
	return distinct(covered(a, b), covered(b, a))
}

func distinct(a, b []string) []string { return collect.Distinct(slices.Concat(a, b)) }
