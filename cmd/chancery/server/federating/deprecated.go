// Package federating forwards to internal/server/federating.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package federating

import (
	"github.com/chancery-project/chancery/internal/server/federating"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Own is not supported API.
const Own = federating.Own

// Deprecated: Kin is not supported API.
const Kin = federating.Kin

// Deprecated: Former is not supported API.
const Former = federating.Former

// Deprecated: Federated is not supported API.
const Federated = federating.Federated

// Deprecated: RelationshipConfig is not supported API.
type RelationshipConfig = federating.RelationshipConfig

// Deprecated: EndpointConfig is not supported API.
type EndpointConfig = federating.EndpointConfig

// Deprecated: Place is not supported API.
type Place = federating.Settings

// Deprecated: Parse is not supported API.
func Parse(all []RelationshipConfig, e *EndpointConfig, own trust.Domain, aliases []trust.Domain) (*Place, error) {
	return federating.Parse(all, e, own, aliases)
}

// Deprecated: Config is not supported API.
type Config = federating.Config

// Deprecated: Desk is not supported API.
type Desk = federating.Controller

// Deprecated: Open is not supported API.
func Open(c Config) (*Desk, error) {
	return federating.Open(c)
}
