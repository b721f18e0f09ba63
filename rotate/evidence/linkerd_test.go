package evidence_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/evidence"
)

func TestProxyWithUnknownRootsHoldsARootRotation(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		var shown atomic.Bool
		r := w.start("a")
		proxy := sidecar(1)
		proxy.FixedRoots = true
		proxy.PodName = "web-0"
		r.Liveness.WatchRoots(func(evidence.Client) bool { return shown.Load() })
		r.Recorder.ToClient(proxy, leaf(oldIssuer, 0, time.Hour))
		r.acknowledge(2, document.Goal{Generation: 2})
		sleep(time.Minute)
		r.expect("in an issuer rotation", consumerCounts{behind: 0, settled: 0})

		r.acknowledge(3, document.Goal{Generation: 3, Live: true})
		for range 3 {
			sleep(40 * time.Minute)
			r.Recorder.ToClient(proxy, leaf(oldIssuer, 0, time.Hour))
		}
		sleep(time.Minute)
		r.expectHeld("after renewals", "web-0", "cannot be read from its pod")

		shown.Store(true)
		sleep(time.Minute)
		r.expect("once its pod shows its roots", consumerCounts{behind: 0, settled: 0})
		r.acknowledge(4, reissuing)
		sleep(time.Minute)
		r.expect("with a certificate of the old issuer", consumerCounts{behind: 1, settled: 0})
	})
}
