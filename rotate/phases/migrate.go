package phases

import (
	"errors"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// A migration is a root rotation with two additions: the phase issue (see share.go), and the
// renaming of the CA's trust domain, in the same document change that removes the old root.

// Describe describes a migration or a partial rotation, and the identities that its successor serves, for the audit
// log.
func Describe(r *document.Rotation) string {
	if r == nil || (r.Migration == nil && r.Partial == nil) {
		return "nothing"
	}
	return describe(r) + ", issuing to " + describeShare(r)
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
