// Package entry forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package entry

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Authority is not supported API.
type Authority = document.Authority

// Deprecated: Kind is not supported API.
type Kind = document.AuthorityKind

// Deprecated: State is not supported API.
type State = document.AuthorityState

// Deprecated: KindRoot is not supported API.
const KindRoot = document.KindRoot

// Deprecated: KindIssuer is not supported API.
const KindIssuer = document.KindIssuer

// Deprecated: StatePrepared is not supported API.
const StatePrepared = document.StatePrepared

// Deprecated: StateActive is not supported API.
const StateActive = document.StateActive

// Deprecated: StateRetiring is not supported API.
const StateRetiring = document.StateRetiring

// Deprecated: Key is not supported API.
type Key = document.Key

// Deprecated: RootOf is not supported API.
func RootOf(chain []*x509.Certificate) string {
	return document.RootOf(chain)
}

// Deprecated: Requested is not supported API.
type Requested = document.RequestedIssuer

// Deprecated: NewRequested is not supported API.
func NewRequested(line trust.Domain, id string, key Key, s *keys.Sealer) (_ *Requested, err error) {
	return document.NewRequestedIssuer(line, id, key, s)
}
