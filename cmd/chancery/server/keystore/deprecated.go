// Package keystore forwards to internal/server/keystore.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package keystore

import (
	"github.com/chancery-project/chancery/internal/server"
)

// Deprecated: Config is not supported API.
type Config = server.KeysConfig

// Deprecated: SecretsConfig is not supported API.
type SecretsConfig = server.SecretsConfig

// Deprecated: Place is not supported API.
type Place = server.KeySettings

// Deprecated: Store is not supported API.
type Store = server.KeyStore

// Deprecated: Parse is not supported API.
func Parse(c Config) (*Place, error) {
	return server.ParseKeys(c)
}
