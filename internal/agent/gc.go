package agent

import (
	"os"
	"runtime/debug"
)

// garbage is how much of what is in use an agent lets become garbage, in percent: it runs on every node, beside workloads that want the memory,
// and does so little that collecting twice as often cannot be measured. What is scraped from /metrics alone made 3 MB at Go's default.
const garbage = 50

// boundGarbage bounds it. Who sets GOGC knows better.
func boundGarbage() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(garbage)
	}
}
