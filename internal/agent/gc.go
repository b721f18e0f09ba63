package agent

import (
	"os"
	"runtime/debug"
)

// gcPercent is the agent's default GOGC. The agent shares every node's memory with workloads, and allocates so little
// that collecting twice as often has no measurable cost.
const gcPercent = 50

// setGCPercent applies gcPercent unless GOGC is set.
func setGCPercent() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
}
