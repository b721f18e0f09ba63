package planner

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// Status is the state of rotations as this replica knows it.
type Status struct {
	Rotation *document.Rotation // nil if none is in progress; read-only
	Gates    []phases.Gate      // of the current phase
	Phases   []PlannedPhase     // current estimates; nil if unavailable
	Past     []document.PastRotation
	Former   []Use        // in a migration, what still uses the old trust domain
	Failure  string       // why the leader's last step failed, or this replica's files hold the rotation
	Version  uint64       // of the document
	Domain   trust.Domain // the current trust domain
	// RemovedBy is the latest time at which a deadline removes the compromised root; zero if none will.
	RemovedBy time.Time
	// SilenceLimit is until when a consumer that does not respond may hold any phase, beyond that phase's estimate. It
	// is zero if the estimates cover that.
	SilenceLimit time.Time
	Undo         *document.Undo // the root that an undo could return to; nil if there is none; read-only
	// Cross is the cross-certificate of the root in use; nil if there is none to serve.
	Cross *document.CrossSigned
}
