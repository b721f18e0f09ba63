package evidence_test

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// The nodes of 150,000 pods on three replicas. Every replica knows every agent from an earlier stream, and the agents
// answer before the listings arrive, so each replica must ask again and settle its third for both others.
func TestCompromisedPhasesOfThreeReplicasWaitForNoTimer(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		const agents = 5000
		w.store.maxRecord = 256 << 10 // as in Kubernetes
		all := []*replica{w.start("a"), w.start("b"), w.start("c")}
		streams := make([]*evidence.Stream, agents)
		for i := range streams {
			for n := 1; n <= len(all); n++ {
				r := all[(i+n)%len(all)]
				streams[i] = r.openAgent(i)
				if r.report(streams[i], reportOf(testAgent{number: i, generation: 1}, oldIssuer)); n < len(all) {
					streams[i].Close()
				}
			}
		}
		sleep(time.Minute)
		before := w.store.puts.Load()
		for version, phase := range []struct {
			goal       document.Goal
			generation uint64
			issuer     string
		}{{trustNewBundle, 2, oldIssuer}, {leaveOldIssuer, 2, newIssuer}, {document.Goal{Generation: 3}, 3, newIssuer}} {
			answer := func(replica int) {
				for i := replica; i < agents; i += len(all) {
					all[replica].report(streams[i], reportOf(testAgent{number: i, generation: phase.generation}, phase.issuer))
				}
			}
			phase.goal.Compromised = true
			for i, r := range all {
				r.asked.Store(0)
				r.acknowledge(uint64(5+version), phase.goal)
				answer(i)
			}
			for begun := time.Now(); !consumersGatePasses(all[0].statusRecords.All(), phase.goal); {
				if time.Since(begun) >= time.Second {
					t.Fatalf("phase %d still waits after a second", version)
				}
				for i, r := range all {
					if r.asked.Swap(0) > 0 {
						answer(i)
					}
				}
				sleep(50 * time.Millisecond)
			}
		}
		if writes := w.store.puts.Load() - before; writes > 3*3*4 {
			t.Errorf("three replicas wrote %d status records in three phases", writes)
		}
	})
}

// consumersGatePasses merges three status records as the gate does.
func consumersGatePasses(records []statusrecord.Record, goal document.Goal) bool {
	var behind, settled statusrecord.Evidence
	for _, n := range records {
		if !n.Evidence.Goal.Equal(goal) || !n.Evidence.Lost.IsZero() {
			return false
		}
		behind.Behind = append(behind.Behind, n.Evidence.Behind...)
		settled.Settled = append(settled.Settled, n.Evidence.Settled...)
	}
	return len(records) == 3 && stillLagging(behind, settled) == 0
}

// An agent that keeps falling behind and catching up must not turn each change into a write.
func TestCompromisedPhaseLimitsItsWrites(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		s := r.openAgent(1)
		r.acknowledge(5, document.Goal{Generation: 2, Compromised: true})
		before := w.store.puts.Load()
		for i := range uint64(600) {
			r.report(s, reportOf(testAgent{number: 1, generation: 1 + i%2}, oldIssuer))
			sleep(100 * time.Millisecond)
		}
		if writes := w.store.puts.Load() - before; writes > 15 {
			t.Errorf("%d writes in a minute", writes)
		}
	})
}

// A call that finishes, and the server's own renewal, change no consumer's entry.
func TestCompromisedPhaseNoticesAFinishedCall(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		call := r.InFlight.Calls(oldIssuer, 1)
		call.Enter()
		r.acknowledge(5, document.Goal{Leave: []string{oldIssuer}, Compromised: true})
		sleep(100 * time.Millisecond)
		r.expect("during the call", consumerCounts{behind: 1, settled: 0})
		call.Leave()
		sleep(100 * time.Millisecond)
		r.expect("after the call", consumerCounts{behind: 0, settled: 0})
	})
}
