package authority

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// CheckRotatable returns an error if this server cannot rotate an issuer, or if the document has no root.
//
// Deprecated: every root can be rotated. Use Manager.Rotatable for issuers.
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
// Deprecated: the source of the root no longer matters. Use Manager.Migratable.
func CheckMigratable(d *document.Document, td, to trust.Domain, _ string, _ bool, now time.Time) error {
	return checkMigration(d, td, to, now)
}

// ImportByDriver is ImportAsLeader.
//
// Deprecated: use ImportAsLeader.
func (a *Manager) ImportByDriver(ctx context.Context, actor string, chain []*x509.Certificate) error {
	return a.ImportAsLeader(ctx, actor, chain)
}

// Keeper is Manager.
//
// Deprecated: use Manager.
type Keeper = Manager

// RequestByDriver is RequestAsLeader.
//
// Deprecated: use RequestAsLeader.
func (a *Manager) RequestByDriver(ctx context.Context, actor string) ([]byte, error) {
	return a.RequestAsLeader(ctx, actor)
}
