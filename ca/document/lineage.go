package document

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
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

// Second returns the issuer that signs alongside the active one in the phase issue, or nil.
func (s *DomainState) Second() *Authority {
	r := s.Rotation
	if r == nil || r.Phase != PhaseIssue {
		return nil
	}
	if _, has := r.Portion(); !has {
		return nil
	}
	return s.Successor()
}

// NextSecond returns the prepared successor of Second, or nil.
func (s *DomainState) NextSecond() *Authority {
	second := s.Second()
	return s.findIssuer(StatePrepared, func(a *Authority) bool {
		return second != nil && a.ID != second.ID && a.RootID() == s.Rotation.ToRoot
	})
}

// PrepareSecond adds a prepared successor of Second.
func (d *Document) PrepareSecond(td trust.Domain, key Key, s *keys.Sealer, cert *x509.Certificate) error {
	state := d.State(td)
	if state.Second() == nil || RootOf([]*x509.Certificate{cert}) != state.Rotation.ToRoot {
		return fmt.Errorf("no migration has a second issuer under root %s", RootOf([]*x509.Certificate{cert}))
	}
	return d.add(td, KindIssuer, StatePrepared, key, s, cert)
}

// PromoteSecond replaces Second with NextSecond and retires it.
func (d *Document) PromoteSecond(td trust.Domain, now time.Time) (*Authority, error) {
	state := d.State(td)
	next := state.NextSecond()
	if next == nil {
		return nil, errors.New("no issuer is prepared for the other trust domain of the migration")
	}
	replaced := state.Rotation.ToIssuer
	state.Rotation.ToIssuer = next.ID
	next.Wanted = false
	state.Retire(KindIssuer, replaced, now)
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

// checkLineages validates lineages and federated trust domains. Encode calls it too, because no server could start with
// a document that fails.
func (d *Document) checkLineages() error {
	taken := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(d.Domains)) {
		s := d.Domains[key]
		if s == nil {
			continue
		}
		if err := s.checkLineage(); err != nil {
			return fmt.Errorf("trust domain %.80q: %w", key, err)
		}
		for _, name := range s.names(key) {
			if of, is := taken[name]; is {
				return fmt.Errorf("trust domain %.80q belongs to two authorities, %.80q and %.80q", name, of, key)
			}
			taken[name] = key
		}
	}
	if len(d.Federated) > MaxFederated {
		return fmt.Errorf("it has bundles of %d federated trust domains; the limit is %d", len(d.Federated), MaxFederated)
	}
	for _, name := range slices.Sorted(maps.Keys(d.Federated)) {
		if _, err := trust.ParseDomain(name); err != nil {
			return fmt.Errorf("federated trust domain: %w", err)
		}
		if d.Federated[name] == nil {
			return fmt.Errorf("it has null for federated trust domain %s", name)
		}
		if of, is := taken[name]; is {
			return fmt.Errorf("trust domain %s cannot both be federated and belong to authority %.80q", name, of)
		}
	}
	return nil
}

func (s *DomainState) checkLineage() error {
	if r := s.Rotation; r != nil {
		if err := r.checkPartial(); err != nil {
			return err
		}
		switch {
		case r.Phase == PhaseIssue && r.Migration == nil && r.Partial == nil:
			return fmt.Errorf("rotation %.80q is in phase %s, which only a migration has, or a partial rotation",
				r.ID, r.Phase)
		case r.Migration != nil && r.Kind != KindRoot:
			return fmt.Errorf("rotation %.80q is a migration of kind %.40q; each trust domain needs its own root",
				r.ID, r.Kind)
		}
	}
	return s.checkDomains()
}

// Bundle returns the trusted roots of the current trust domain. Its migration bundles are those of a migration's other
// domain and of former domains. The bundle of a former domain is empty once its roots are removed. A tainted root stays
// trusted until its leaves have been replaced.
func (d *Document) Bundle(td trust.Domain) (*trust.Bundle, error) {
	key, ok := d.LineageKey(td)
	if !ok {
		return nil, d.errNoDomain(td)
	}
	state := d.Domains[key.String()]
	current := state.CurrentDomain(key)
	roots := map[trust.Domain][]*x509.Certificate{}
	for _, name := range state.Former {
		if x, err := trust.ParseDomain(name); err == nil {
			roots[x] = nil
		}
	}
	for a := range state.OfKind(KindRoot) {
		cert, err := a.X509()
		if err != nil {
			return nil, err
		}
		of := a.DomainOf(current)
		roots[of] = append(roots[of], cert)
	}
	if len(roots[current]) == 0 { // an empty bundle would tell every consumer to trust nothing
		return nil, fmt.Errorf("the authority document has no root for trust domain %s", current)
	}
	own, err := trust.NewBundle(current, state.Generation, roots[current])
	if err == nil {
		own, err = state.withFollowed(own)
	}
	if err != nil {
		return nil, err
	}
	var migrationBundles []*trust.Bundle
	for of, theirs := range roots {
		if of == current {
			continue
		}
		b, err := trust.NewBundle(of, state.Generation, theirs)
		if err != nil {
			return nil, err
		}
		migrationBundles = append(migrationBundles, b)
	}
	if len(migrationBundles) == 0 {
		return own, nil
	}
	return own.WithMigrationBundles(migrationBundles...)
}
