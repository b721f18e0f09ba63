package evidence_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/rotate/evidence"
)

func TestTerminatedPodsAreReleased(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		hash := func(n int) []byte { return bytes.Repeat([]byte{byte(n)}, 16) }
		agent := func(n, pod int) *evidence.Stream {
			s := r.openAgent(n)
			s.InPod(hash(pod))
			r.report(s, reportOf(testAgent{number: n, generation: 1}, oldIssuer))
			return s
		}
		client := pod(1)
		client.Pod = hash(1)
		r.Recorder.ToClient(client, leaf(oldIssuer, 1, time.Hour))
		agent(2, 2).Close()
		agent(3, 3)          // still connected, so its token is used outside the pod
		agent(4, 4).Close()  // has a hostPath volume
		agent(5, 50).Close() // its table moved from a pod that may still run
		agent(5, 5).Close()
		agent(6, 6).Close() // only silent
		r.acknowledge(2, leaveOldIssuer)
		sleep(time.Minute)
		r.expect("before", consumerCounts{behind: 6, settled: 0})
		for n := 1; n <= 5; n++ {
			r.Liveness.PodTerminated(hash(n), n == 4)
		}
		sleep(15 * time.Second)
		if e := r.expect("after", consumerCounts{behind: 4, settled: 0}); named(e, identityOf(1), "") || named(e, identityOf(2), "") {
			t.Errorf("%+v", e.Sample)
		}
	})
}

func TestSnapshot(t *testing.T) {
	for _, between := range []string{"nothing", "clean run", "crash", "crash and clean run", "stale file", "corrupt file"} {
		t.Run(between, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "consumers")
			withReplicas(t, func(w *replicaSet) {
				start := func() *replica {
					return w.start("a", func(c *evidence.Config) {
						c.File = file
						c.Sealer = w.sealer
					})
				}
				r := start()
				r.Recorder.ToClient(pod(1), leaf(oldIssuer, 1, time.Hour))
				r.report(r.openAgent(2), reportOf(testAgent{number: 2, generation: 1}, oldIssuer))
				r.stop()
				saved := must(os.ReadFile(file))
				if strings.Contains(between, "crash") {
					start().kill()
				}
				if between != "nothing" && between != "crash" {
					start().stop()
				}
				if between == "corrupt file" {
					saved[0]++
				}
				if strings.Contains(between, "file") {
					must(0, os.WriteFile(file, saved, 0o600))
				}
				sleep(5 * time.Minute)
				r = start()
				r.acknowledge(2, trustNewBundle)
				sleep(15 * time.Second)
				complete := between == "nothing" || between == "clean run"
				if lost := r.stored().Lost; lost.IsZero() != complete {
					t.Fatalf("unknown consumers count until %v", lost)
				}
				if complete {
					if got := r.Inventory.Holdings(time.Now()); len(got) != 1 || got[0].Client.Identity != pod(1).Identity {
						t.Errorf("the restored clients are %v", got)
					}
					r.expect("restored", consumerCounts{behind: 2, settled: 0})
					r.report(r.openAgent(2), reportOf(testAgent{number: 2, generation: 2}, oldIssuer))
					sleep(15 * time.Second)
					r.expect("the agent is back", consumerCounts{behind: 1, settled: 0})
				}
			})
		})
	}
}
