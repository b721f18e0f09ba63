// Package keystore forwards to internal/server/keystore.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package keystore

import (
	"github.com/chancery-project/chancery/internal/server/keystore"
)

// Deprecated: Config is not supported API.
type Config = keystore.Config

// Deprecated: SecretsConfig is not supported API.
type SecretsConfig = keystore.SecretsConfig

// Deprecated: Place is not supported API.
type Place = keystore.Place

// Deprecated: Store is not supported API.
type Store = keystore.Store

// Deprecated: Parse is not supported API.
func Parse(c Config) (*Place, error) {
	return keystore.Parse(c)
}
