package trust

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// MaxAliases limits the number of equivalent trust domains.
const MaxAliases = 100

// clusterLocal stands for the local trust domain in Istio's principals.
const clusterLocal = "cluster.local"

// Aliases are the trust domains whose identities are treated as local: the local domain, its migration and former
// domains, and trustDomainAliases. Naming, policy principals and caller checks share this value, so they cannot
// disagree. It concerns only names: each domain still verifies against its own roots in the Bundle, and federated
// domains are not aliases. The zero value has no domains.
type Aliases struct {
	domains   []Domain // the local domain first
	federated []Domain
}

// NewAliases returns the local domain followed by the others, without duplicates.
func NewAliases(own Domain, others ...Domain) (Aliases, error) {
	if own.IsZero() {
		return Aliases{}, errors.New("aliases require a local trust domain")
	}
	a := Aliases{domains: []Domain{own}}
	for _, d := range others {
		if d.IsZero() {
			return Aliases{}, fmt.Errorf("an alias of %s is empty; expected a trust domain such as cluster.local", own)
		}
		if !a.Has(d) {
			a.domains = append(a.domains, d)
		}
	}
	if n := len(a.domains); n > MaxAliases {
		return Aliases{}, fmt.Errorf("%d trust domains are aliases of %s; at most %d are allowed", n, own, MaxAliases)
	}
	return a, nil
}

// WithFederated sets the federated trust domains, none of which may also be an alias. If one is named cluster.local, that
// name no longer stands for the local domain.
func (a Aliases) WithFederated(federated ...Domain) (Aliases, error) {
	for _, d := range federated {
		if a.Has(d) {
			return Aliases{}, fmt.Errorf(
				"trust domain %s is both federated and an alias of %s; an alias's identities are local and a "+
					"federated domain's are not, so remove it from one of the two", d, a.domains[0])
		}
	}
	return Aliases{domains: a.domains, federated: slices.Clone(federated)}, nil
}

// Own returns the local domain.
func (a Aliases) Own() Domain {
	if len(a.domains) == 0 {
		return Domain{}
	}
	return a.domains[0]
}

// All returns the domains, the local one first. Callers must not modify the slice.
func (a Aliases) All() []Domain { return slices.Clip(a.domains) }

// Has reports whether the domain is the local one or an alias.
func (a Aliases) Has(d Domain) bool { return slices.Contains(a.domains, d) }

// Equivalent returns the IDs that are the same identity. For a local ID, these are its path in each domain, the local
// one first; for any other, the ID alone. IDs that would be too long are omitted.
func (a Aliases) Equivalent(id ID) []ID {
	if id.IsZero() || !a.Has(id.Domain()) {
		return []ID{id}
	}
	out := make([]ID, 0, len(a.domains))
	for _, d := range a.domains {
		if other := id.WithDomain(d); len(other.uri) <= MaxIDLen {
			out = append(out, other)
		}
	}
	return out
}

// Same reports whether two IDs are the same identity.
func (a Aliases) Same(x, y ID) bool {
	if x == y {
		return true
	}
	samePath := !x.IsZero() && !y.IsZero() && x.Path() == y.Path()
	return samePath && a.Has(x.Domain()) && a.Has(y.Domain())
}

// Principals expands a policy principal in Istio's form TRUSTDOMAIN/ns/NS/sa/SA, where each part may have a wildcard. A
// principal whose domain matches a local one, or is cluster.local, expands to all local domains; any other stays as it
// is. This is Istio's ReplaceTrustDomainAliases, except that a federated cluster.local does not stand for the local
// domain.
func (a Aliases) Principals(pattern string) []string {
	domain, path, _ := strings.Cut(pattern, "/")
	// A principal in Istio's form has exactly four slashes. Any other pattern stays, as does one for all domains.
	if strings.Count(pattern, "/") != 4 || domain == "*" || !a.means(domain) {
		return []string{pattern}
	}
	out := make([]string, 0, len(a.domains))
	for _, d := range a.domains {
		p := d.name + "/" + path
		if hasWildSuffix(d.name, domain) {
			p = pattern // stays, as it matches that domain by itself
		}
		out = collect.AppendNew(out, p)
	}
	return out
}

// means reports whether a principal's domain refers to a local one.
func (a Aliases) means(domain string) bool {
	if domain == clusterLocal {
		return !slices.Contains(a.federated, Domain{clusterLocal}) && len(a.domains) > 0
	}
	return slices.ContainsFunc(a.domains, func(d Domain) bool {
		return d.name == domain || hasWildPrefix(d.name, domain) || hasWildSuffix(d.name, domain)
	})
}

// hasWildPrefix reports whether the pattern is "PREFIX*" and matches.
func hasWildPrefix(s, pattern string) bool {
	prefix, ok := strings.CutSuffix(pattern, "*")
	return ok && strings.HasPrefix(s, prefix)
}

// hasWildSuffix reports whether the pattern is "*SUFFIX" and matches.
func hasWildSuffix(s, pattern string) bool {
	suffix, ok := strings.CutPrefix(pattern, "*")
	return ok && strings.HasSuffix(s, suffix)
}

// Domains expands a policy's trust domains: an exact local name expands to all local domains, and anything else stays
// as it is. As in Istio's ExpandTrustDomainAliases, cluster.local is not special here, and duplicates are dropped.
func (a Aliases) Domains(values ...string) []string {
	out := make([]string, 0, len(values))
	add := func(s string) {
		out = collect.AppendNew(out, s)
	}
	for _, v := range values {
		if !slices.ContainsFunc(a.domains, func(d Domain) bool { return d.name == v }) {
			add(v)
			continue
		}
		for _, d := range a.domains {
			add(d.name)
		}
	}
	return out
}
