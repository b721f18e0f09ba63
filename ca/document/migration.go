package document

import (
	"fmt"
	"slices"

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
