package process

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/limits"
)

// MemoryInUse returns the memory that no collection can free: the live heap, the stacks and the runtime's own
// structures.
func MemoryInUse() (bytes int64) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"},
		{Name: "/memory/classes/metadata/mspan/inuse:bytes"}, {Name: "/memory/classes/metadata/other:bytes"},
		{Name: "/memory/classes/other:bytes"},
	}
	metrics.Read(samples)
	for _, s := range samples {
		if s.Value.Kind() == metrics.KindUint64 {
			bytes += int64(s.Value.Uint64())
		}
	}
	return bytes
}

// DeclareMemory reports MemoryInUse against the control group's limit. Resident memory would not do: it includes
// garbage, which the collector leaves while there is room.
func DeclareMemory(reg prometheus.Registerer) {
	limits.DeclareCapacity(reg, "memory_bytes", func() (used, limit int64) { return MemoryInUse(), MemoryLimit() })
}

// softLimit returns Go's soft limit for a control group's limit, which is 0 if there is none. It normally leaves a
// quarter for what Go does not count, such as socket buffers and files that are being written. A process that needs
// more may go up to nine tenths, because the collector would otherwise run without pause.
func softLimit(limit, inUse int64) int64 {
	if limit == 0 {
		return math.MaxInt64
	}
	return min(max(limit/4*3, inUse/4*5), limit/10*9)
}

// KeepMemoryLimit adjusts Go's soft memory limit to the control group's after each collection, until ctx is canceled.
// If GOMEMLIMIT is set, it leaves the limit alone. own may be nil. Otherwise it is called after each collection, even
// with GOMEMLIMIT, and returns a further upper bound for the limit.
func KeepMemoryLimit(ctx context.Context, own func() int64) {
	adjust := os.Getenv("GOMEMLIMIT") == ""
	if adjust {
		defer debug.SetMemoryLimit(math.MaxInt64)
	}
	collected := make(chan struct{}, 1)
	for {
		limit := softLimit(MemoryLimit(), MemoryInUse())
		if own != nil {
			limit = min(limit, own())
		}
		// Setting it stops the world, so skip small changes.
		if current := debug.SetMemoryLimit(-1); adjust && (limit < current-current/50 || limit-limit/50 > current) {
			debug.SetMemoryLimit(limit)
		}
		// A burst of large requests can multiply the live heap within one collection, so the limit is adjusted after
		// each. The cleanup of an unreachable object signals the next collection.
		runtime.AddCleanup(new([32]byte), func(c chan struct{}) { c <- struct{}{} }, collected)
		if !clock.Await(ctx, collected) {
			return
		}
	}
}
