package phases

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

const (
	// clockSkew is the assumed maximum difference between clocks.
	clockSkew = 5 * time.Second
	// deadGrace is how long a replica that was declared dead may still consider itself live, and its last status record
	// may still arrive.
	deadGrace        = 30 * time.Second
	maxSigningWindow = time.Hour
)

// stepTime allows for the leader, which reconciles once a second, to store a step.
const stepTime = 2 * time.Second

// settleTime is how long a replica may take to confirm a consumer that has moved to it, and that another still lists.
const settleTime = 15 * time.Second

// reportTime is how long a connected downstream server needs to report on a new phase.
const reportTime = 10 * time.Second

// signingWindow is the longest lifetime of a leaf that a replica signs without knowing the rotation's current state
// (decision D4).
func signingWindow(leafTTL time.Duration) time.Duration {
	if leafTTL <= 0 {
		return maxSigningWindow
	}
	return min(leafTTL, maxSigningWindow)
}

// promptly returns when healthy servers have followed the phase, or zero if they should have done so long ago.
func promptly(r *document.Rotation, now time.Time) time.Time {
	if now.Sub(r.Since) > deadGrace {
		return time.Time{}
	}
	return r.Since.Add(stepTime)
}
