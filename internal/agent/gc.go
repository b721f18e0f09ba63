package agent

import (
	"context"
	"os"
	"runtime/debug"

	"github.com/chancery-project/chancery/internal/process/memlimit"
)

// gcPercent is the agent's default GOGC. The agent shares every node's memory with workloads, and allocates so little
// that collecting twice as often has no measurable cost.
const gcPercent = 50

// boundGarbage applies gcPercent unless GOGC is set, and follows the control group's limit until ctx is canceled.
func boundGarbage(ctx context.Context) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	go memlimit.Keep(ctx, nil)
}
