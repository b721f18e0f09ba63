package process

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// This file tunes the garbage collector of a server. An idle server uses a few MB, so at Go's default the collector
// would run every few hundred requests. Allowing three times as much garbage saves a tenth of the CPU, but with ten
// thousand agents it would waste a gigabyte. The GC percentage therefore falls as the live heap grows.

const (
	// garbageTarget is the amount of garbage to allow, within the percentages below.
	garbageTarget = 64 << 20
	// Limits of the GC percentage. At half the minimum, new pods waited 0.3 s during a reissue of 10,000 SVIDs.
	maxGCPercent, minGCPercent = 300, 100
	// burstMemory is the soft memory limit of a small server during a burst of large requests.
	burstMemory = 144 << 20
	// burstWindow is how long a larger heap must last before it counts as the server's normal size.
	burstWindow = 5 * time.Second
)

// BoundGarbage adjusts the GC percentage and the soft memory limit until ctx is canceled. If GOGC is set, it leaves the
// percentage alone, and the limit only follows that of the control group. If GOMEMLIMIT is set, it leaves the limit
// alone.
func BoundGarbage(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		KeepMemoryLimit(ctx, nil)
		return
	}
	set := percent(0)
	debug.SetGCPercent(set)
	var normal normalSize
	KeepMemoryLimit(ctx, func() int64 {
		used := scanned()
		if p := percent(used); p < set*9/10 || p > set*11/10 { // setting it stops the world, so skip small changes
			set = p
			debug.SetGCPercent(p)
		}
		return memoryLimit(used, normal.observe(used, time.Now()))
	})
}

// memoryLimit returns the soft limit for a live heap of used bytes, whose normal size is normal. A burst above the
// normal size gets only 30 % of garbage, which is less than the GC percentage would allow. At the normal size, the
// limit leaves room for the lowest percentage and for the runtime's own memory.
func memoryLimit(used, normal uint64) int64 {
	return int64(max(burstMemory, used*13/10+16<<20, normal*2+32<<20))
}

// normalSize tracks the smallest live heap of the current and the previous burstWindow.
type normalSize struct {
	current, previous uint64
	since             time.Time
}

// observe records the size of the live heap, and returns the normal size.
func (n *normalSize) observe(used uint64, now time.Time) uint64 {
	if now.Sub(n.since) >= burstWindow {
		n.previous = n.current
		n.current = used
		n.since = now
	}
	n.current = min(n.current, used)
	return min(n.current, n.previous)
}

// percent returns the GC percentage for a live heap size.
func percent(used uint64) int {
	if used <= garbageTarget*100/maxGCPercent {
		return maxGCPercent
	}
	return max(minGCPercent, int(garbageTarget*100/used))
}

// scanned returns the size that the GC percentage applies to: live heap, stacks and globals.
func scanned() uint64 {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"},
		{Name: "/gc/scan/globals:bytes"}}
	metrics.Read(samples)
	sum := uint64(0)
	for _, s := range samples {
		if s.Value.Kind() == metrics.KindUint64 {
			sum += s.Value.Uint64()
		}
	}
	return sum
}
