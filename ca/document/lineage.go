package document

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// A lineage, called a line in identifiers, is the set of trust domains that one CA has, had, or is migrating to. Its
// key is the name of its first trust domain, and never changes, because sealed keys, status records and high-water
// marks are bound to that name. The config may name any of its domains.

// MaxFederated limits the federated trust domains that a decoded document may have.
const MaxFederated = 128

// LineageKey returns the key of the lineage that contains a trust domain, or that has withdrawn it (see withdrawn.go).
// If there is none, it returns td and false.
func (d *Document) LineageKey(td trust.Domain) (key trust.Domain, ok bool) {
	if d.Domains[td.String()] != nil {
		return td, true
	}
	name, ok := d.keyOf(td.String())
	for other, s := range d.Domains {
		if !ok && s != nil && slices.Contains(d.withdrawn(other), td.String()) {
			name = other
			ok = true
		}
	}
	if !ok {
		return td, false
	}
	key, err := trust.ParseDomain(name)
	return key, err == nil
}

// keyOf is like LineageKey, but ignores withdrawn trust domains.
func (d *Document) keyOf(name string) (key string, ok bool) {
	for key, s := range d.Domains {
		if s != nil && slices.Contains(s.names(key), name) {
			return key, true
		}
	}
	return "", false
}

// Of returns the state of the lineage that contains a trust domain, or nil. Callers must not change it.
func (d *Document) Of(td trust.Domain) *DomainState {
	key, _ := d.LineageKey(td)
	return d.Domains[key.String()]
}

// OrEmpty is like Of, but returns an empty state instead of nil.
func (d *Document) OrEmpty(td trust.Domain) *DomainState {
	if state := d.Of(td); state != nil {
		return state
	}
	return new(DomainState)
}

// names returns all trust domains of the lineage with this key, the current one first.
func (s *DomainState) names(key string) []string {
	all := append([]string{cmp.Or(s.Domain, key)}, s.Former...)
	if r := s.Rotation; r != nil && r.Migration != nil {
		all = append(all, r.Migration.From, r.Migration.To)
	}
	for i := range s.Authorities {
		if s.Authorities[i].Domain != "" {
			all = append(all, s.Authorities[i].Domain)
		}
	}
	// The current name stays first. The others are sorted, and repetitions are removed.
	slices.Sort(all[1:])
	all = append(all[:1], slices.DeleteFunc(slices.Compact(all[1:]), func(n string) bool { return n == all[0] })...)
	return collect.AppendNew(all, key) // the key stays reserved
}

// Names returns the trust domains of a lineage, the current one first and the withdrawn ones last.
func (d *Document) Names(td trust.Domain) []trust.Domain {
	key, ok := d.LineageKey(td)
	if !ok {
		return []trust.Domain{td}
	}
	var all []trust.Domain
	for _, name := range append(d.Domains[key.String()].names(key.String()), d.withdrawn(key.String())...) {
		if x, err := trust.ParseDomain(name); err == nil {
			all = append(all, x)
		}
	}
	return all
}

// CurrentDomain returns the current trust domain of the lineage with this key.
func (s *DomainState) CurrentDomain(key trust.Domain) trust.Domain {
	return domainOr(s.Domain, key)
}

// domainOr parses a stored trust domain. It returns otherwise if the name is empty or invalid.
func domainOr(name string, otherwise trust.Domain) trust.Domain {
	if x, err := trust.ParseDomain(name); err == nil {
		return x
	}
	return otherwise
}

// CurrentDomain returns the current trust domain of td's lineage, or td if the document does not have it.
func (d *Document) CurrentDomain(td trust.Domain) trust.Domain {
	key, ok := d.LineageKey(td)
	if !ok {
		return td
	}
	return d.Domains[key.String()].CurrentDomain(key)
}

// DomainFor returns the trust domain in which an identity now gets its certificates. key is the lineage's key.
func (s *DomainState) DomainFor(key trust.Domain, id trust.ID) trust.Domain {
	r := s.Rotation
	current := s.CurrentDomain(key)
	if r == nil || r.Migration == nil || !r.Gives(id) {
		return current
	}
	return domainOr(r.Migration.To, current)
}

// Gives reports whether an identity gets its certificates from the successor of a migration or a partial rotation. No
// identity does until the new root is distributed. In the phase issue those in the rotation's portion do, and
// afterwards all. After a rollback the successor is the original root.
func (r *Rotation) Gives(id trust.ID) bool {
	switch portion, has := r.Portion(); {
	case !has || !r.HasSigned():
		return false
	case r.Phase == PhaseIssue:
		return portion.Takes(id)
	}
	return true
}

// PrepareSecond adds a prepared successor of Second.
func (d *Document) PrepareSecond(td trust.Domain, key Key, s *keys.Sealer, cert *x509.Certificate) error {
	state := d.State(td)
	if state.Succession().Second() == nil || RootOf([]*x509.Certificate{cert}) != state.Rotation.ToRoot {
		return fmt.Errorf("no migration has a second issuer under root %s", RootOf([]*x509.Certificate{cert}))
	}
	return d.add(td, KindIssuer, StatePrepared, key, s, cert)
}

// PromoteSecond replaces Second with NextSecond and retires it.
func (d *Document) PromoteSecond(td trust.Domain, now time.Time) (*Authority, error) {
	state := d.State(td)
	next := state.Succession().NextSecond()
	if next == nil {
		return nil, errors.New("no issuer is prepared for the other trust domain of the migration")
	}
	replaced := state.Rotation.ToIssuer
	state.Rotation.ToIssuer = next.ID
	next.Wanted = false
	state.Authorities.Retire(KindIssuer, replaced, now)
	return next, nil
}

// Become changes the lineage's current trust domain, and adds the previous one to Former.
func (s *DomainState) Become(key, to trust.Domain) {
	previous := s.CurrentDomain(key)
	if previous == to {
		return
	}
	// An empty Authority.Domain means the current trust domain, so each value has to be rewritten.
	for i := range s.Authorities {
		a := &s.Authorities[i]
		if domain := a.DomainOf(previous); domain == to {
			a.Domain = ""
		} else {
			a.Domain = domain.String()
		}
	}
	s.Domain = to.String()
	s.Former = append(slices.DeleteFunc(s.Former, func(n string) bool { return n == to.String() }), previous.String())
}

// CheckMigration returns an error if td's lineage cannot migrate to a trust domain.
func (d *Document) CheckMigration(td, to trust.Domain) error {
	key, ok := d.LineageKey(td)
	if !ok {
		return d.errNoDomain(td)
	}
	s := d.Domains[key.String()]
	switch {
	case s.CurrentDomain(key) == to:
		return fmt.Errorf("trust domain %s is already the current one", to)
	case s.Followed != nil:
		return errors.New("SPIRE's bundle is followed in this trust domain; finish with `chancery spire drop` first")
	case d.Federated[to.String()] != nil:
		return fmt.Errorf("trust domain %s is federated; remove the federation first", to)
	case len(s.Former) >= MaxFormerDomains && !slices.Contains(s.Former, to.String()):
		return fmt.Errorf("this authority already has %d former trust domains, which is the limit", len(s.Former))
	}
	if other, taken := d.keyOf(to.String()); taken && other != key.String() {
		return fmt.Errorf("trust domain %s belongs to another authority in the same state, %s", to, other)
	}
	return nil
}

// hasIssuedIn reports whether certificates may have been issued in one of the lineage's trust domains. That is true of
// all but the new target of a migration whose successor has not signed yet.
func (s *DomainState) hasIssuedIn(name string) bool {
	r := s.Rotation
	onlyAnnounced := r != nil && r.Migration != nil && r.Migration.To == name && !r.HasSigned()
	return !onlyAnnounced || slices.Contains(s.Former, name)
}
