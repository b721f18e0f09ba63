package policy

import (
	"fmt"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust"
)

// maxValues limits the values in all rules of a set, after trust domain aliases are expanded.
const maxValues = 1 << 20

// Effective is a Set prepared for deciding and compiling. It is immutable and safe for concurrent use.
type Effective struct {
	set     *Set
	aliases trust.Aliases
	edge    gateway.Edge
	// expanded are the set's authorizations with their aliases expanded, in its order.
	expanded    []*Authorization
	projections [len(capabilities)]lazyProjection
	ports       []preparedPort // of set.Ports
	services    serviceCache
	required    []PlacedRule // the JWT rules that require their token
}

// capabilities, in the order of Effective.projections.
var capabilities = [...]Capability{HTTP, TCP, Ztunnel}

// lazyProjection holds the policies as one kind of enforcer sees them: projection for compiling, and ruleIndex for deciding. Most
// workloads have one kind of enforcer, and most callers need only one of the two, so each is built on first use.
type lazyProjection struct {
	once       sync.Once // guards projection
	projection *projection
	ruled      sync.Once // guards ruleIndex
	ruleIndex  *ruleIndex
}

// NewEffective prepares a set. It fails if the set contains something that no parser produces.
func NewEffective(s *Set) (*Effective, error) {
	if err := checkSet(s); err != nil {
		return nil, err
	}
	aliases, err := s.Mesh.aliases()
	if err != nil {
		return nil, err
	}
	e := &Effective{set: s, aliases: aliases, expanded: make([]*Authorization, len(s.Authorizations))}
	e.edge = s.Workload.Edge()
	e.required = RequiredRules(s.Requests)
	e.services.limited = s.Services()
	e.ports = make([]preparedPort, len(s.Ports))
	for i := range s.Ports {
		e.ports[i].PortPolicy = &s.Ports[i]
	}
	left := maxValues
	for i, a := range s.Authorizations {
		e.expanded[i], err = e.expand(a, &left)
		if err != nil {
			return nil, err
		}
	}
	return e, nil
}

// Set returns the underlying set. Callers must not change it.
func (e *Effective) Set() *Set { return e.set }

// Aliases returns the trust domains that are treated as local.
func (e *Effective) Aliases() trust.Aliases { return e.aliases }

// Mode returns a port's mTLS mode and the object that sets it, or nil if none does.
func (e *Effective) Mode(port uint16) (Mode, *Ref) { return e.set.Peer.At(port) }

// At returns a port's mTLS mode and the object that sets it, or nil if none does.
func (p *PeerModes) At(port uint16) (Mode, *Ref) {
	if m, ok := p.Ports[port]; ok {
		return m, p.PortsFrom
	}
	return p.Mode, p.From
}

// lazy returns the lazyProjection of a capability, and the capability that it is for. Any capability without a projection of its
// own gets that of TCP.
func (e *Effective) lazy(c Capability) (*lazyProjection, Capability) {
	i := slices.Index(capabilities[:], c)
	if i < 0 {
		i = slices.Index(capabilities[:], TCP) // sees less than HTTP, so it denies more
	}
	return &e.projections[i], capabilities[i]
}

// projection returns what an enforcer sees.
func (e *Effective) projection(c Capability) *projection {
	l, c := e.lazy(c)
	l.once.Do(func() { l.projection = newProjection(e, c) })
	return l.projection
}

// ruleIndex returns an enforcer's projection, indexed for deciding.
func (e *Effective) ruleIndex(c Capability) *ruleIndex {
	l, c := e.lazy(c)
	l.ruled.Do(func() { l.ruleIndex = newRuleIndex(e.projection(c)) })
	return l.ruleIndex
}

// aliases returns the trust domains that are treated as local; none if the mesh names none.
func (m *Mesh) aliases() (trust.Aliases, error) {
	if len(m.TrustDomains) == 0 {
		return trust.Aliases{}, nil
	}
	domains, err := parseDomains("trustDomains", m.TrustDomains)
	if err != nil {
		return trust.Aliases{}, err
	}
	a, err := trust.NewAliases(domains[0], domains[1:]...)
	if err != nil {
		return trust.Aliases{}, fmt.Errorf("mesh.trustDomains: %w", err)
	}
	federated, err := parseDomains("foreign", m.Federated)
	if err != nil {
		return trust.Aliases{}, err
	}
	a, err = a.WithFederated(federated...)
	if err != nil {
		return trust.Aliases{}, fmt.Errorf("mesh.foreign: %w", err)
	}
	return a, nil
}

func parseDomains(field string, names []string) ([]trust.Domain, error) {
	out := make([]trust.Domain, len(names))
	for i, name := range names {
		d, err := trust.ParseDomain(name)
		if err != nil {
			return nil, fmt.Errorf("mesh.%s[%d]: %w", field, i, err)
		}
		out[i] = d
	}
	return out, nil
}

// expand returns the policy with trust domain aliases expanded, or the policy itself if nothing changes. left is how
// many more values the set may have; expand subtracts the policy's.
func (e *Effective) expand(a *Authorization, left *int) (*Authorization, error) {
	var changed bool
	clause := func(c Clause) Clause {
		out := c
		for i, m := range c {
			x, differs := expandMatch(m, e.aliases, left)
			if differs {
				if &out[0] == &c[0] { // copy the clause before its first change
					out = slices.Clone(c)
				}
				out[i] = x
				changed = true
			}
		}
		return out
	}
	rules := make([]Rule, len(a.Rules))
	for i, r := range a.Rules {
		rules[i] = Rule{From: collect.Map(r.From, clause), To: collect.Map(r.To, clause), When: clause(r.When)}
		if *left < 0 {
			return nil, fmt.Errorf(
				"%s: the policies of one workload have more than %d values, including trust domain aliases",
				a.Ref, maxValues)
		}
	}
	if !changed {
		return a, nil
	}
	x := *a
	x.Rules = rules
	return &x, nil
}

// expandMatch expands the trust domain aliases in a match on principals or trust domains, and reports whether that
// changes it. It subtracts the values of any match from left.
func expandMatch(m Match, aliases trust.Aliases, left *int) (Match, bool) {
	var of func(string) []string
	switch m.Field {
	case FieldPrincipal:
		of = aliases.Principals
	case FieldTrustDomain:
		of = func(pattern string) []string { return aliases.Domains(pattern) }
	default:
		*left -= len(m.Values) + len(m.Not)
		return m, false
	}
	values, a := expandValues(m.Values, of, left)
	not, b := expandValues(m.Not, of, left)
	m.Values = values
	m.Not = not
	return m, a || b
}

// expandValues replaces each value with the patterns that the function of returns for it, without duplicates, and
// reports whether that changes the list. It subtracts them from left, and gives up once that is negative.
func expandValues(values []Value, of func(string) []string, left *int) ([]Value, bool) {
	var out []Value
	var seen map[Value]bool
	for i, v := range values {
		pattern := v.Pattern()
		expanded := of(pattern)
		if *left -= len(expanded); *left < 0 {
			return nil, false
		}
		if out == nil && len(expanded) == 1 && expanded[0] == pattern {
			continue
		}
		if out == nil {
			out = append(make([]Value, 0, len(values)*len(expanded)), values[:i]...)
			seen = make(map[Value]bool, cap(out))
			for _, x := range out {
				seen[x] = true
			}
		}
		for _, s := range expanded {
			if x := StringValue(s); !seen[x] {
				seen[x] = true
				out = append(out, x)
			}
		}
	}
	if out == nil {
		return values, false
	}
	return out, true
}
