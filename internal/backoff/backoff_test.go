package backoff

import (
	"math"
	"testing"
	"testing/cryptotest"
	"time"
)

func TestNext(t *testing.T) {
	b := Backoff{Initial: time.Second, Max: 5 * time.Second}
	for range 2 {
		for _, want := range []time.Duration{1, 2, 4, 5, 5} {
			if got := b.Next(); got != want*time.Second {
				t.Fatalf("got %s, want %d s", got, want)
			}
		}
		b.Reset()
	}
	if got := b.Delay(math.MaxInt); got != b.Max {
		t.Errorf("after many failures: %s", got)
	}
}

func TestJitter(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	b := Backoff{Initial: time.Second, Max: time.Second, Jitter: 0.2}
	lowest := b.Max
	highest := b.Max
	for range 1000 {
		d := b.Next()
		lowest = min(lowest, d)
		highest = max(highest, d)
	}
	const ms = time.Millisecond
	if lowest < 800*ms || lowest > 900*ms || highest < 1100*ms || highest > 1200*ms {
		t.Errorf("delays range from %s to %s", lowest, highest)
	}
}
