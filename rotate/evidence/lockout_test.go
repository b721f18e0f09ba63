package evidence_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
)

var (
	reissuing = document.Goal{Leave: []string{oldIssuer}, Live: true}
	retiring  = document.Goal{Generation: 2, Live: true}
	switching = document.Goal{Leave: []string{oldIssuer}, Live: true, From: "cluster.local", PinnedOnly: true}
	switched  = document.Goal{Leave: []string{oldIssuer}, Live: true, From: "cluster.local"}
)

// sidecar returns a renewing client with its own address.
func sidecar(n int) evidence.Client {
	c := pod(n)
	c.Renews = true
	c.Remote = fmt.Sprintf("192.0.2.%d:4000", n)
	return c
}

// ztunnel asks by name for a workload's identity in a trust domain.
func ztunnel(domain string) evidence.Client {
	c := sidecar(9)
	c.Exact = true
	c.Identity = strings.Replace(identityOf(1), "cluster.local", domain, 1)
	return c
}

// expectHeld checks that exactly one consumer lags, that it needs action, and that it counts for at least two more
// heartbeats.
func (r *replica) expectHeld(when, who, why string) {
	r.t.Helper()
	e := r.expect(when, consumerCounts{behind: 1, settled: 0})
	if !named(e, who, statusrecord.NeedsAction) || !named(e, who, why) || time.Until(e.Behind[0].Until) < 2*statusrecord.HeartbeatInterval {
		r.t.Errorf("%s: want %s held because of %q: %+v", when, who, why, e)
	}
}

func TestRunningPodCountsBeyondExpiry(t *testing.T) {
	for name, goal := range map[string]document.Goal{"reissue": reissuing, "retire": retiring} {
		for _, end := range []string{"renews", "stops"} {
			t.Run(name+"/"+end, func(t *testing.T) {
				withReplicas(t, func(w *replicaSet) {
					var stopped atomic.Bool
					r := w.start("a")
					r.Liveness.WatchPods(func(c evidence.Client) (bool, bool) { return c.Identity == identityOf(1) && !stopped.Load(), true })
					r.Recorder.ToClient(sidecar(1), leaf(oldIssuer, 1, time.Hour))
					r.Recorder.ToClient(sidecar(2), leaf(oldIssuer, 1, time.Hour)) // its pod is gone
					r.acknowledge(2, goal)
					sleep(3 * time.Hour)
					r.expectHeld("after the expiry", identityOf(1), "its pod is running")
					if stopped.Store(end == "stops"); end == "renews" {
						r.Recorder.ToClient(sidecar(1), leaf(newIssuer, 2, time.Hour))
						sleep(30 * time.Minute)
						r.Recorder.ToClient(sidecar(1), leaf(newIssuer, 2, time.Hour))
					}
					sleep(time.Minute)
					r.expect("afterwards", consumerCounts{behind: 0, settled: 0})
				})
			})
		}
	}
}

func TestWhenRunningPodsAreNotWaitedFor(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.Liveness.WatchPods(func(evidence.Client) (bool, bool) { return true, true })
		r.Recorder.ToClient(sidecar(1), leaf(oldIssuer, 1, time.Hour))
		r.acknowledge(2, leaveOldIssuer)
		sleep(2 * time.Hour)
		r.expect("rotation of the issuer", consumerCounts{behind: 0, settled: 0})

		r.Recorder.ToClient(sidecar(1), leaf(oldIssuer, 1, time.Hour))
		urgent := reissuing
		urgent.Urgent = true
		r.acknowledge(3, urgent)
		sleep(2 * time.Hour)
		r.expect("while a stolen root is trusted", consumerCounts{behind: 0, settled: 0})
		r.acknowledge(4, retiring)
		sleep(time.Minute)
		r.expectHeld("once the stolen root is gone", identityOf(1), "its pod is running")
	})
}

func TestClientThatExpiresBetweenPhasesIsRemembered(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.Liveness.WatchPods(func(evidence.Client) (bool, bool) { return true, true })
		r.Recorder.ToClient(sidecar(1), leaf(newIssuer, 1, time.Hour))
		r.acknowledge(2, reissuing)
		sleep(2 * time.Hour)
		r.expect("it has left the old issuer", consumerCounts{behind: 0, settled: 0})
		r.acknowledge(3, retiring)
		sleep(time.Minute)
		r.expectHeld("in the next phase", identityOf(1), "its pod is running")
	})
}

func TestFailingClientCountsWhileItRetries(t *testing.T) {
	file := filepath.Join(t.TempDir(), "consumers")
	withReplicas(t, func(w *replicaSet) {
		start := func() *replica {
			return w.start("a", func(c *evidence.Config) {
				c.File = file
				c.Sealer = w.sealer
			})
		}
		r := start()
		r.Recorder.ToClient(sidecar(1), leaf(oldIssuer, 1, time.Hour))
		r.Recorder.ToClient(sidecar(2), leaf(oldIssuer, 1, time.Hour)) // silent
		r.acknowledge(2, retiring)
		sleep(30 * time.Minute)
		for range 30 {
			r.Lockouts.Failed("192.0.2.1:5000", "bad certificate")
			r.Lockouts.Failed("192.0.2.77:5000", "from an address without clients")
			sleep(3 * time.Minute)
		}
		r.expectHeld("while it retries", identityOf(1), "bad certificate")
		r.stop()
		r = start()
		r.acknowledge(2, retiring)
		sleep(15 * time.Second)
		r.expectHeld("after a restart", identityOf(1), "bad certificate")
		sleep(3 * time.Minute)
		r.expect("after it gave up", consumerCounts{behind: 0, settled: 0})
	})
}

func TestFailuresOfOthersAtAnAddress(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		machine := sidecar(1)
		machine.Pod = nil // so each of its certificates is a consumer
		r.Recorder.ToClient(machine, leaf(oldIssuer, 1, time.Hour))
		r.acknowledge(2, reissuing)
		sleep(59 * time.Minute)
		r.Lockouts.Failed(machine.Remote, "TOKEN_EXPIRED")
		r.Recorder.ToClient(machine, leaf(newIssuer, 2, time.Hour))
		sleep(2 * time.Minute)
		r.expect("after it recovered", consumerCounts{behind: 0, settled: 0})
	})
}

func TestMigrationWaitsForClientsThatAskByName(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		a.Recorder.ToClient(sidecar(2), leaf(oldIssuer, 1, time.Hour)) // gets the new domain without asking
		a.report(a.openAgent(3), reportOf(testAgent{number: 3, generation: 1}, oldIssuer))
		a.Recorder.ToClient(ztunnel("cluster.local"), leaf(oldIssuer, 1, time.Hour))
		a.acknowledge(2, switching)
		b.acknowledge(2, switching)
		sleep(time.Minute)
		a.expectHeld("before it moves", identityOf(1), "switch it to the new one")

		b.Recorder.ToClient(ztunnel("mesh.example"), leaf(newIssuer, 1, time.Hour))
		a.Recorder.ToClient(ztunnel("cluster.local"), leaf(oldIssuer, 1, time.Hour)) // it keeps renewing the old name
		sleep(time.Minute)
		behind := a.expect("moved elsewhere", consumerCounts{behind: 1, settled: 0})
		settled := b.expect("moved here", consumerCounts{behind: 0, settled: 1})
		if !t.Failed() &&
			behind.Behind[0].Consumer != settled.Settled[0] {
			t.Error("the replicas name the client differently")
		}
		a.Recorder.ToClient(ztunnel("mesh.example"), leaf(newIssuer, 1, time.Hour))
		sleep(time.Minute)
		a.expect("moved", consumerCounts{behind: 0, settled: 0})
	})
}

func TestRefusedClientCountsUntilItMoves(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.Liveness.WatchPods(func(evidence.Client) (bool, bool) { return true, true })
		r.Recorder.ToClient(ztunnel("cluster.local"), leaf(oldIssuer, 1, time.Minute))
		r.acknowledge(2, switched)
		for range 5 {
			r.Lockouts.RefusedDomain(ztunnel("cluster.local"))
			sleep(2 * time.Minute)
		}
		r.expectHeld("while it is refused", identityOf(1), "it is refused")
		r.Recorder.ToClient(ztunnel("mesh.example"), leaf(newIssuer, 1, time.Hour))
		r.Lockouts.RefusedDomain(ztunnel("cluster.local"))
		sleep(time.Minute)
		r.expect("after it moved", consumerCounts{behind: 0, settled: 0})
	})
}
