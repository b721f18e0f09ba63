package evidence_test

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// Each enrollment makes a new version of the document.
func TestVersionsBetweenRotationsCostNoPassOverConsumers(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		for version := range uint64(3) {
			r.Recorder.ToClient(pod(int(version)), leaf(oldIssuer, 1, time.Hour))
			if err := r.Acknowledge(t.Context(), version+1, 0, document.Goal{}); err != nil {
				t.Fatal(err)
			}
		}
		if n := r.statusRecords.Mine(); n.Acknowledged != 3 || n.Evidence.Total != 1 {
			t.Errorf("version %d is acknowledged, with %d consumers counted", n.Acknowledged, n.Evidence.Total)
		}
		r.acknowledge(4, trustNewBundle)
		sleep(2 * time.Second)
		r.expect("when a rotation starts", consumerCounts{behind: 3, settled: 0})
	})
}
