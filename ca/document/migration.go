package document

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// Limits on a lineage.
const (
	// MaxFormerDomains limits a lineage's former trust domains.
	MaxFormerDomains = 16
	// MaxMigrationNamespaces limits the namespaces that a migration lists.
	MaxMigrationNamespaces = 256
)

// Migration describes a rotation to another trust domain. A rollback swaps From and To.
type Migration struct {
	From string `json:"from"`
	To   string `json:"to"`
	// While both domains sign, To serves the identities in Namespaces, and Share percent of all others by a hash of
	// their paths.
	Namespaces []string `json:"namespaces,omitempty"`
	Share      int      `json:"share"`
}

// Check validates the migration.
func (m *Migration) Check() error {
	from, err := trust.ParseDomain(m.From)
	if err != nil {
		return fmt.Errorf("the migration's source trust domain: %w", err)
	}
	to, err := trust.ParseDomain(m.To)
	if err != nil {
		return fmt.Errorf("the migration's target trust domain: %w", err)
	}
	if from == to {
		return fmt.Errorf("cannot migrate trust domain %s to itself", from)
	}
	return Portion{m.Namespaces, m.Share}.check("migration")
}

// Clone returns a deep copy.
func (m *Migration) Clone() *Migration {
	if m == nil {
		return nil
	}
	n := *m
	n.Namespaces = slices.Clone(m.Namespaces)
	return &n
}

// checkDomains validates the names of the lineage's trust domains, its migrations and the domains of its authorities.
func (s *DomainState) checkDomains() error {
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
	for _, r := range s.rotations() {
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
