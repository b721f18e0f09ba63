package server

import (
	"testing"
	"time"
)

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
