package policy

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// A trust domain migration gives each local identity a name in every trust domain of Mesh.Lineage. A value that matches
// one of those names matches all of them. Configured aliases are not part of that: they expand only as in Istio. In
// this file, a path is the part of a SPIFFE ID after its trust domain.

// allPaths matches the path of every identity.
var allPaths = Value{Type: Prefix, Text: "/"}

// Follow returns a policy that treats an identity alike in all trust domains of the lineage. For example, the principal
// old.example/ns/a/* gains new.example/ns/a/*. It returns a itself if nothing needs adding. It only adds ordinary
// values and matches, so agents need not know the lineage.
func (m *Mesh) Follow(a *Authorization) *Authorization {
	if a == nil || len(m.Lineage) < 2 {
		return a
	}
	names := m.localNames()
	changed := false
	follow := func(clauses ...Clause) (out []Clause) {
		for _, c := range clauses {
			followed := slices.Clone(c)
			for i := range c {
				if x, differs := names.follow(c[i]); differs {
					followed[i] = x[0]
					followed = append(followed, x[1:]...)
					changed = true
				}
			}
			out = append(out, followed)
		}
		return out
	}
	out := *a
	out.Rules = make([]Rule, len(a.Rules))
	for i, r := range a.Rules {
		out.Rules[i] = Rule{From: follow(r.From...), To: r.To, When: follow(r.When)[0]}
	}
	if !changed {
		return a
	}
	return &out
}

// Gains reports the lists of values in a policy that match more identities of a trust domain with the settings m than
// with before, which has fewer local domains or a shorter lineage. It names one example for each list.
func (m *Mesh) Gains(before *Mesh, a *Authorization, domain string) (all []Problem) {
	oldNames := before.localNames()
	newNames := m.localNames()
	for _, r := range a.Rules {
		for _, x := range append(slices.Concat(r.From...), r.When...) {
			if !x.namesIdentity() {
				continue
			}
			for _, list := range [][]Value{x.Values, x.Not} {
				oldPaths := oldNames.pathSet(&x, list, oldNames.equals(domain)...)
				for v, path := range newNames.paths(&x, list, newNames.equals(domain)...) {
					if !oldPaths.covers(path) {
						all = append(all, Problem{Field: x.At, Message: fmt.Sprintf("%.200q also matches %s%s%.200s",
							v.Pattern(), scheme, domain, path.Pattern())})
						break
					}
				}
			}
		}
	}
	return all
}

// namesIdentity reports whether the values may contain the caller's trust domain. A JWT-SVID has it in the claim sub.
func (m *Match) namesIdentity() bool {
	isSubject := m.Field == FieldClaim && slices.Equal(m.Key, []string{"sub"})
	return m.Field == FieldPrincipal || m.Field == FieldTrustDomain || isSubject
}

// head returns what precedes the path in the values of a match that names identities.
func (m *Match) head(domain string) string {
	if m.Field == FieldClaim {
		return scheme + domain
	}
	return domain
}

// pathsIn returns, as one pattern, the paths that a value matches in a trust domain because it names that domain. For
// example, the prefix "a.example/ns/x/" gives the prefix "/ns/x/" in a.example. ok is false if the value does not name
// the domain.
func (m *Match) pathsIn(v Value, domain string) (_ Value, ok bool) {
	head := m.head(domain)
	switch {
	case m.Field == FieldTrustDomain || v.Type == Present:
		return allPaths, v.fits(head)
	case len(v.Text) > trust.MaxIDLen || strings.Contains(v.Text, "*"): // no ID is like that
		return Value{}, false
	case v.Type == Prefix && v.fits(head):
		return allPaths, true
	case v.Type != Suffix:
		path, found := strings.CutPrefix(v.Text, head)
		return Value{Type: v.Type, Text: path}, found && strings.HasPrefix(path, "/")
	}
	for i := range len(head) { // a suffix that reaches into the domain has the whole path
		if path, found := strings.CutPrefix(v.Text, head[i:]); found && strings.HasPrefix(path, "/") {
			return Value{Type: Exact, Text: path}, true
		}
	}
	return Value{}, false
}

// localNames are the local trust domains of a mesh.
type localNames struct {
	aliases trust.Aliases
	lineage []string
}

func (m *Mesh) localNames() localNames {
	aliases, _ := m.aliases() // NewEffective reports the error
	return localNames{aliases, m.Lineage}
}

// equals returns the trust domains that have the same identities as domain, including domain itself.
func (n localNames) equals(domain string) []string {
	if slices.Contains(n.lineage, domain) {
		return n.lineage
	}
	return []string{domain}
}

// paths iterates over the values of a list, with the paths that they match in some domains once aliases are expanded.
func (n localNames) paths(m *Match, list []Value, domains ...string) iter.Seq2[Value, Value] {
	return func(yield func(Value, Value) bool) {
		for i, v := range list {
			expanded, _ := expandMatch(Match{Field: m.Field, Values: list[i : i+1]}, n.aliases, new(maxValues))
			for _, x := range expanded.Values {
				for _, domain := range domains {
					if path, ok := m.pathsIn(x, domain); ok && !yield(v, path) {
						return
					}
				}
			}
		}
	}
}

// pathSet holds exact paths and prefixes.
type pathSet map[Value]bool

func (n localNames) pathSet(m *Match, list []Value, domains ...string) pathSet {
	set := pathSet{}
	for _, path := range n.paths(m, list, domains...) {
		set[path] = true
	}
	return set
}

// covers reports whether the set has a path, or a prefix of it.
func (s pathSet) covers(path Value) bool {
	found := s[path]
	for end := 1; !found && end <= len(path.Text); end++ {
		found = s[Value{Type: Prefix, Text: path.Text[:end]}]
	}
	return found
}

// missing returns the values that a list lacks to match the same paths in the whole lineage. The results have the form
// of principals even if the list holds trust domains.
func (n localNames) missing(m *Match, list []Value) (out []Value) {
	for _, domain := range n.lineage {
		has := n.pathSet(m, list, domain)
		for _, path := range n.paths(m, list, n.lineage...) {
			if !has.covers(path) {
				has[path] = true
				out = append(out, Value{Type: path.Type, Text: m.head(domain) + path.Text})
			}
		}
	}
	return out
}

// follow returns the matches that must all hold in place of m, so that it treats the whole lineage alike. differs is
// false if m already does.
func (n localNames) follow(m Match) (_ Clause, differs bool) {
	if !m.namesIdentity() {
		return nil, false
	}
	values := n.missing(&m, m.Values)
	not := n.missing(&m, m.Not)
	if len(values)+len(not) == 0 {
		return nil, false
	}
	if m.Field != FieldTrustDomain {
		m.Values = slices.Concat(m.Values, values)
		m.Not = slices.Concat(m.Not, not)
		return Clause{m}, true
	}
	// An exact trust domain expands to the configured aliases too, so exclusions are written as principals.
	if len(values) > 0 {
		for _, alias := range n.aliases.All() {
			if name := alias.String(); len(n.pathSet(&m, m.Values, n.equals(name)...)) == 0 {
				not = append(not, Value{Type: Prefix, Text: name + "/"})
			}
		}
		m.Values = append(slices.Clip(m.Values), Value{Type: Exact, Text: n.lineage[0]})
	}
	if len(not) == 0 {
		return Clause{m}, true
	}
	return Clause{m, {Field: FieldPrincipal, Not: not, At: m.At}}, true
}
