// Package rotating forwards to internal/adminapi.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package rotating

import (
	"time"

	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/internal/adminapi"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = adminapi.RotationConfig

// Deprecated: Times is not supported API.
type Times = adminapi.RotationTimes

// Deprecated: Parse is not supported API.
func Parse(c Config, leaf, root time.Duration, _ bool) (t Times, err error) {
	return adminapi.ParseRotation(c, leaf, root)
}

// Deprecated: Manager is not supported API.
type Manager = adminapi.RotationManager

// Deprecated: DeskConfig is not supported API.
type DeskConfig = adminapi.RotationsConfig

// Deprecated: Desk is not supported API.
type Desk = adminapi.Rotations

// Deprecated: Open is not supported API.
func Open(c DeskConfig) *Desk {
	return adminapi.OpenRotations(c, adminapi.ReplicaState{})
}

// Deprecated: Changes is not supported API.
var Changes = adminapi.RotationChanges

// Deprecated: CheckBecause is not supported API.
func CheckBecause(text string) error {
	return adminapi.CheckBecause(text)
}

// Deprecated: Compromised is not supported API.
const Compromised = adminapi.Compromised

// Deprecated: MaxBecause is not supported API.
const MaxBecause = adminapi.MaxBecause

// Deprecated: Refuses is not supported API.
func Refuses(aliases, federated []trust.Domain) func(trust.Domain) error {
	return adminapi.RefusesMigration(aliases, federated)
}

// Deprecated: Former is not supported API.
func Former(of func(trust.Domain) ([]agents.Former, int)) func(trust.Domain) []staged.Use {
	return adminapi.FormerUses(of)
}

// Deprecated: RootsFile is not supported API.
type RootsFile = adminapi.RootsFile
