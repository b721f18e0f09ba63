package phases

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// A migration is a root rotation with two additions: the phase issue (see share.go), and the
// renaming of the CA's trust domain, in the same document change that removes the old root.

// Target is the destination of a migration.
type Target struct {
	Domain trust.Domain
	// Share and Namespaces select the identities that move once all consumers trust Domain. See document.Migration.
	Share      int
	Namespaces []string
}

// All is the share, in percent, that finishes the phase issue.
const All = 100

// describe names a rotation or migration in messages.
func describe(r *document.Rotation) string {
	if m := r.Migration; m != nil {
		from := m.From
		to := m.To
		if r.Back {
			from, to = to, from
		}
		return fmt.Sprintf("migration %s from %s to %s", r.ID, from, to)
	}
	return fmt.Sprintf("rotation %s of the %s", r.ID, r.Kind)
}

// commandName returns the command that manages a rotation or migration.
func commandName(r *document.Rotation) string {
	if r.Migration != nil {
		return "chancery trust migrate"
	}
	return "chancery rotate"
}

// Describe describes a migration or a partial rotation, and the identities that its successor serves, for the audit
// log.
func Describe(r *document.Rotation) string {
	if r == nil || (r.Migration == nil && r.Partial == nil) {
		return "nothing"
	}
	return describe(r) + ", issuing to " + describeShare(r)
}

// Presents describes some of the consumers that hold a certificate of a migration's old trust domain, and counts all of
// them. They are known only in the phases issue and reissue.
func Presents(d *document.Document, td trust.Domain, e Evidence, now time.Time) (names []string, total uint64) {
	in := newPhaseInput(d, td, e, now)
	if in == nil || in.rotation.Migration == nil || len(in.goal.Leave) == 0 {
		return nil, 0
	}
	reports := newPhaseReports(in)
	behind := reports.lagging()
	_, names = newConsumersGate(in).describeLagging(behind, reports.laggingReasons())
	return names, uint64(len(behind))
}

// newMigration validates a target, and returns the migration to it.
func newMigration(d *document.Document, td trust.Domain, t Target) (*document.Migration, error) {
	if t.Domain.String() == "" {
		return nil, errors.New("the migration has no target trust domain")
	}
	if err := d.CheckMigration(td, t.Domain); err != nil {
		return nil, err
	}
	r := &document.Rotation{Migration: &document.Migration{From: d.CurrentDomain(td).String(), To: t.Domain.String()}}
	err := widen(r, t.Share, t.Namespaces)
	return r.Migration, err
}

// keepFormer records the other trust domain of a migration that has signed in both, however it ends.
func keepFormer(s *document.DomainState, key trust.Domain, m *document.Migration) {
	for _, name := range []string{m.From, m.To} {
		if name != s.CurrentDomain(key).String() && !slices.Contains(s.Former, name) {
			s.Former = append(s.Former, name)
		}
	}
}
