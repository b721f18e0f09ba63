// Package federating forwards to internal/trust/federation.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package federating

import (
	"github.com/chancery-project/chancery/internal/trust/federation"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Own is not supported API.
const Own = federation.Own

// Deprecated: Kin is not supported API.
const Kin = federation.Migration

// Deprecated: Former is not supported API.
const Former = federation.Former

// Deprecated: Federated is not supported API.
const Federated = federation.Federated

// Deprecated: RelationshipConfig is not supported API.
type RelationshipConfig = federation.RelationshipConfig

// Deprecated: EndpointConfig is not supported API.
type EndpointConfig = federation.EndpointConfig

// Deprecated: Place is not supported API.
type Place = federation.Settings

// Deprecated: Parse is not supported API.
func Parse(all []RelationshipConfig, e *EndpointConfig, own trust.Domain, aliases []trust.Domain) (*Place, error) {
	return federation.Parse(all, e, own, aliases)
}

// Deprecated: Config is not supported API.
type Config = federation.Config

// Deprecated: Desk is not supported API.
type Desk = federation.Controller

// Deprecated: Open is not supported API.
func Open(c Config) (*Desk, error) {
	return federation.Open(c)
}
