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
	inWorld(t, func(w *world) {
		const agents = 5000
		w.store.maxRecord = 256 << 10 // as in Kubernetes
		all := []*replica{w.start("a"), w.start("b"), w.start("c")}
		streams := make([]*evidence.Stream, agents)
		for i := range streams {
			for n := 1; n <= len(all); n++ {
				r := all[(i+n)%len(all)]
				streams[i] = r.open(i)
				if r.report(streams[i], state(i, 1, i1)); n < len(all) {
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
		}{{trustNewBundle, 2, i1}, {leaveOldIssuer, 2, i2}, {document.Goal{Generation: 3}, 3, i2}} {
			answer := func(replica int) {
				for i := replica; i < agents; i += len(all) {
					all[replica].report(streams[i], state(i, phase.generation, phase.issuer))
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
	inWorld(t, func(w *world) {
		r := w.start("a")
		s := r.open(1)
		r.acknowledge(5, document.Goal{Generation: 2, Compromised: true})
		before := w.store.puts.Load()
		for i := range uint64(600) {
			r.report(s, state(1, 1+i%2, i1))
			sleep(100 * time.Millisecond)
		}
		if writes := w.store.puts.Load() - before; writes > 15 {
			t.Errorf("%d writes in a minute", writes)
		}
	})
}

// A call that finishes, and the server's own renewal, change no consumer's entry.
func TestCompromisedPhaseNoticesAFinishedCall(t *testing.T) {
	inWorld(t, func(w *world) {
		r := w.start("a")
		call := r.Calls(i1, 1)
		call.Enter()
		r.acknowledge(5, document.Goal{Leave: []string{i1}, Compromised: true})
		sleep(100 * time.Millisecond)
		r.expect("during the call", 1, 0)
		call.Leave()
		sleep(100 * time.Millisecond)
		r.expect("after the call", 0, 0)
	})
}
