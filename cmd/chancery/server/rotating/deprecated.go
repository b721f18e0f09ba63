// Package rotating forwards to internal/server/rotating.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package rotating

import (
	"time"

	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/internal/server/rotating"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = rotating.Config

// Deprecated: Times is not supported API.
type Times = rotating.Times

// Deprecated: Parse is not supported API.
func Parse(c Config, leaf, root time.Duration, elsewhere bool) (t Times, err error) {
	return rotating.Parse(c, leaf, root, elsewhere)
}

// Deprecated: Manager is not supported API.
type Manager = rotating.Manager

// Deprecated: DeskConfig is not supported API.
type DeskConfig = rotating.DeskConfig

// Deprecated: Desk is not supported API.
type Desk = rotating.Desk

// Deprecated: Open is not supported API.
func Open(c DeskConfig) *Desk {
	return rotating.Open(c)
}

// Deprecated: Changes is not supported API.
var Changes = rotating.Changes

// Deprecated: CheckBecause is not supported API.
func CheckBecause(text string) error {
	return rotating.CheckBecause(text)
}

// Deprecated: Compromised is not supported API.
const Compromised = rotating.Compromised

// Deprecated: MaxBecause is not supported API.
const MaxBecause = rotating.MaxBecause

// Deprecated: Refuses is not supported API.
func Refuses(aliases, federated []trust.Domain) func(trust.Domain) error {
	return rotating.Refuses(aliases, federated)
}

// Deprecated: Former is not supported API.
func Former(of func(trust.Domain) ([]agents.Former, int)) func(trust.Domain) []staged.Use {
	return rotating.Former(of)
}

// Deprecated: RootsFile is not supported API.
type RootsFile = rotating.RootsFile
