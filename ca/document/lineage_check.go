package document

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// checkLineages validates lineages and federated trust domains. Encode calls it too, because no server could start with
// a document that fails.
func (d *Document) checkLineages() error {
	taken := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(d.Domains)) {
		s := d.Domains[key]
		if s == nil {
			continue
		}
		if err := checkLineage(s); err != nil {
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

func checkLineage(s *DomainState) error {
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
	return checkDomains(s)
}

// checkDomains validates the names of the lineage's trust domains, its migrations and the domains of its authorities.
func checkDomains(s *DomainState) error {
	if len(s.Former) > MaxFormerDomains {
		return fmt.Errorf("it has %d former trust domains; the limit is %d", len(s.Former), MaxFormerDomains)
	}
	known := slices.Clone(s.Former)
	if s.Domain != "" {
		known = append(known, s.Domain)
	}
	for i, name := range known {
		if _, err := trust.ParseDomain(name); err != nil {
			return err
		}
		if slices.Contains(known[:i], name) {
			return fmt.Errorf("%s occurs twice among its current and former trust domains", name)
		}
	}
	for _, r := range s.Past.with(s.Rotation) {
		if r.Migration == nil {
			continue
		}
		if err := r.Migration.Check(); err != nil {
			return err
		}
	}
	if r := s.Rotation; r != nil && r.Migration != nil {
		known = append(known, r.Migration.From, r.Migration.To)
	}
	for _, a := range s.Authorities {
		if a.Domain != "" && !slices.Contains(known, a.Domain) {
			return fmt.Errorf(
				"an authority belongs to trust domain %.80q, which is not one of this CA's trust domains (%s)",
				a.Domain, strings.Join(known, ", "))
		}
	}
	return nil
}
