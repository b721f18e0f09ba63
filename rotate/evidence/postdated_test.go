package evidence_test

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

// No rotation waits until the dates that a clock announced while it was ahead.
func TestEvidenceFromTheFutureDelaysNothing(t *testing.T) {
	for _, crash := range []bool{false, true} {
		withReplicas(t, func(w *replicaSet) {
			wall := clocktest.New(w.t)
			wall.Set(8 * 24 * time.Hour)
			wall.Do(func() {
				r := w.start("a")
				r.acknowledge(1, document.Goal{})
				r.Recorder.ToClient(pod(1), leaf("aa", 1, time.Hour))
				if sleep(time.Minute); crash {
					r.kill()
				}
				if wall.Set(0); crash {
					r = w.start("a")
				}
				r.acknowledge(2, document.Goal{Leave: []string{"aa"}})
				sleep(2 * time.Minute)
				e := r.expect("after the correction", consumerCounts{behind: 0, settled: 0})
				limit := time.Now().Add(25 * time.Hour)
				if e.MaxNotAfter.After(limit) || e.Lost.After(limit) {
					w.t.Errorf("crash %t: certificates count until %s, and lost ones until %s", crash, e.MaxNotAfter, e.Lost)
				}
			})
		})
	}
}
