// Package rotating forwards to internal/server/rotating.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package rotating

import (
	"time"

	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/internal/server/admin"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = admin.RotationConfig

// Deprecated: Times is not supported API.
type Times = admin.RotationTimes

// Deprecated: Parse is not supported API.
func Parse(c Config, leaf, root time.Duration, _ bool) (t Times, err error) {
	return admin.ParseRotation(c, leaf, root)
}

// Deprecated: Manager is not supported API.
type Manager = admin.RotationManager

// Deprecated: DeskConfig is not supported API.
type DeskConfig = admin.RotationsConfig

// Deprecated: Desk is not supported API.
type Desk = admin.Rotations

// Deprecated: Open is not supported API.
func Open(c DeskConfig) *Desk {
	return admin.OpenRotations(c)
}

// Deprecated: Changes is not supported API.
var Changes = admin.RotationChanges

// Deprecated: CheckBecause is not supported API.
func CheckBecause(text string) error {
	return admin.CheckBecause(text)
}

// Deprecated: Compromised is not supported API.
const Compromised = admin.Compromised

// Deprecated: MaxBecause is not supported API.
const MaxBecause = admin.MaxBecause

// Deprecated: Refuses is not supported API.
func Refuses(aliases, federated []trust.Domain) func(trust.Domain) error {
	return admin.RefusesMigration(aliases, federated)
}

// Deprecated: Former is not supported API.
func Former(of func(trust.Domain) ([]agents.Former, int)) func(trust.Domain) []staged.Use {
	return admin.FormerUses(of)
}

// Deprecated: RootsFile is not supported API.
type RootsFile = admin.RootsFile
