// Package handshakes forwards to csr/admission.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package handshakes

import (
	"github.com/chancery-project/chancery/csr/admission"
	"google.golang.org/grpc/credentials"
)

// Deprecated: DefaultMaxWait is not supported API.
const DefaultMaxWait = admission.DefaultHandshakeWait

// Deprecated: Config is not supported API.
type Config = admission.HandshakeConfig

// Deprecated: Bound is not supported API.
func Bound(inner credentials.TransportCredentials, c Config) credentials.TransportCredentials {
	return admission.LimitHandshakes(inner, c)
}
