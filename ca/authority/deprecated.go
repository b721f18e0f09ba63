package authority

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// CheckRotatable returns an error if this server cannot rotate an issuer, or if the document has no root.
//
// Deprecated: every root can be rotated. Use Keeper.Rotatable for issuers.
func CheckRotatable(
	d *document.Document, td trust.Domain, kind document.AuthorityKind, plugged string, parented bool,
) error {
	if kind == KindRoot {
		_, err := d.Active(td, KindRoot)
		return err
	}
	return checkIssuerRotation(d, td, plugged, parented)
}

// CheckMigratable returns an error if the CA cannot migrate to a trust domain.
//
// Deprecated: the source of the root no longer matters. Use Keeper.Migratable.
func CheckMigratable(d *document.Document, td, to trust.Domain, _ string, _ bool, now time.Time) error {
	return checkMigration(d, td, to, now)
}
