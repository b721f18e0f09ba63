// Package held forwards to ca/authority.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package held

import (
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Rotatable is not supported API.
func Rotatable(
	d *document.Document, td trust.Domain, kind document.AuthorityKind, plugged string, parented bool,
) error {
	return authority.CheckRotatable(d, td, kind, plugged, parented)
}

// Deprecated: Migratable is not supported API.
func Migratable(d *document.Document, td, to trust.Domain, plugged string, parented bool, now time.Time) error {
	return authority.CheckMigratable(d, td, to, plugged, parented, now)
}

// Deprecated: CRLSigner is not supported API.
type CRLSigner = authority.CRLSigner

// Deprecated: Config is not supported API.
type Config = authority.IssuersConfig

// Deprecated: Issuer is not supported API.
type Issuer = authority.KeyedIssuer

// Deprecated: Issuers is not supported API.
type Issuers = authority.Issuers

// Deprecated: New is not supported API.
func New(c Config) *Issuers {
	return authority.NewIssuers(c)
}

// Deprecated: MaxTTL is not supported API.
func MaxTTL(profiles []*ca.Profile) time.Duration {
	return authority.MaxTTL(profiles)
}

// Deprecated: ErrOffline is not supported API.
var ErrOffline = authority.ErrOffline

// Deprecated: Generate is not supported API.
func Generate(ctx context.Context, store keys.Store, kt ca.KeyType) (document.Key, error) {
	return authority.GenerateAuthorities(ctx, store, kt)
}

// Deprecated: Lives is not supported API.
type Lives = authority.Lifetimes

// Deprecated: DropKeys is not supported API.
func DropKeys(ctx context.Context, store keys.Store, logger *slog.Logger, made ...document.Key) {
	authority.DropKeys(ctx, store, logger, made...)
}

// Deprecated: Over is not supported API.
func Over(doc *document.Document, td trust.Domain, now time.Time) bool {
	return authority.IssuerExpired(doc, td, now)
}

// Deprecated: HalfOver is not supported API.
func HalfOver(doc *document.Document, td trust.Domain, now time.Time) bool {
	return authority.IssuerHalfExpired(doc, td, now)
}

// Deprecated: Pair is not supported API.
type Pair = authority.Pair

// Deprecated: Alone is not supported API.
func Alone(i *ca.Issuer) *Pair {
	return authority.SinglePair(i)
}
