package process

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

// Small heaps get a high GC percentage and larger ones a lower one, but never below 100, to avoid constant collection.
func TestPercent(t *testing.T) {
	for used, want := range map[uint64]int{0: 300, 5 << 20: 300, 20 << 20: 300, 64 << 20: 100, 128 << 20: 100, 256 << 20: 100, 1 << 30: 100, 1 << 50: 100} {
		if got := percent(used); got != want {
			t.Errorf("%d MB are in use: got %d %%, want %d %%", used>>20, got, want)
		}
	}
	for used := uint64(22 << 20); used < 64<<20; used += 1 << 20 {
		if garbage := used * uint64(percent(used)) / 100; garbage > garbageTarget {
			t.Errorf("%d MB are in use: %d MB of garbage", used>>20, garbage>>20)
		}
	}
}

// collecting returns the current GC percentage.
func collecting() int {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

// BoundGarbage adjusts this process's GC percentage as the live heap grows and shrinks.
func TestBoundFollows(t *testing.T) {
	if os.Getenv("GOGC") != "" {
		t.Skip("GOGC is set, and counts")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); BoundGarbage(ctx) }()
	defer func() { cancel(); <-done }()
	await := func(what string, is func(percent int) bool) {
		t.Helper()
		for begun := time.Now(); ; time.Sleep(20 * time.Millisecond) {
			runtime.GC()
			p := collecting()
			if is(p) {
				return
			}
			if time.Since(begun) > time.Minute {
				t.Fatalf("%s: the collector runs at %d %%", what, p)
			}
		}
	}
	// A change of less than a tenth is not applied, so the percentage may stay that close to a limit.
	// What earlier tests have left on the heap counts too.
	high := func(p int) bool { return percent(scanned()) <= p*11/10 }
	await("a few MB", high)
	held := make([][]byte, 200)
	for i := range held {
		held[i] = make([]byte, 1<<20)
	}
	await("200 MB", func(p int) bool { return minGCPercent >= p*9/10 })
	runtime.KeepAlive(held)
	held = nil
	await("a few MB again", high)
}

func TestMemoryLimitBindsOnlyDuringABurst(t *testing.T) {
	var normal normalSize
	start := time.Now()
	limitAt := func(seconds, mib int) int64 {
		used := uint64(mib) << 20
		return memoryLimit(used, normal.observe(used, start.Add(time.Duration(seconds)*time.Second))) >> 20
	}
	for _, step := range []struct {
		seconds, used int
		want          int64
	}{{0, 10, 144}, {6, 10, 144}, {7, 100, 146}, {12, 100, 146}, {18, 100, 232}, {19, 1000, 1316}, {20, 10, 144}} {
		if got := limitAt(step.seconds, step.used); got != step.want {
			t.Errorf("%+v: got %d MiB", step, got)
		}
	}
}
