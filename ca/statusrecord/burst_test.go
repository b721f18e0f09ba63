package statusrecord

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestOnlyACompromiseWritesInABurst(t *testing.T) {
	for compromised, want := range map[bool]int64{false: 10, true: 10 + writeBurst} {
		inYard(t, func(y *yard) {
			a := y.open("a")
			y.run(a)
			sleep(30 * time.Second)
			before := y.shop.puts.Load()
			changed := a.Changed()
			for i := range uint64(1000) {
				a.Own(func(n *Record) {
					n.Acknowledged = i + 1
					n.Evidence.Goal = document.Goal{Generation: i + 1, Compromised: compromised}
				})
				sleep(10 * time.Millisecond)
				if got := a.All()[0].Acknowledged; compromised && i < writeBurst && got != i+1 {
					t.Fatalf("phase %d has begun, and the stored record is for %d", i+1, got)
				}
			}
			if n := y.shop.puts.Load() - before; n < want-1 || n > want+1 {
				t.Errorf("compromised %t: %d writes in 10 s; want %d", compromised, n, want)
			}
			select {
			case <-changed:
			default:
				t.Error("the replica's own record woke no gate")
			}
		})
	}
}
