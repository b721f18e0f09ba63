package agent

import (
	"context"
	"os"
	"runtime/debug"

	"github.com/chancery-project/chancery/internal/process"
)

// The default GOGC. An agent shares its host's memory with workloads, and allocates so little that collecting more often
// costs next to nothing. With 110 proxies, the lower value saves a fifth of the memory, and adds up to half to the CPU
// time of their start.
const (
	gcPercent     = 50
	nodeGCPercent = 25
)

// boundGarbage applies that default unless GOGC is set, and follows the control group's limit until ctx is canceled.
func boundGarbage(ctx context.Context, nodeMode bool) {
	switch {
	case os.Getenv("GOGC") != "":
	case nodeMode:
		debug.SetGCPercent(nodeGCPercent)
	default:
		debug.SetGCPercent(gcPercent)
	}
	go process.KeepMemoryLimit(ctx, nil)
}
