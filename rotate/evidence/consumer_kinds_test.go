package evidence_test

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// TestWhenEachKindOfConsumerIsReleased checks the list in doc.go for the consumers that a server
// tracks itself, with and without a crash of the server. Package consumers has the same test for the processes behind
// an agent.
func TestWhenEachKindOfConsumerIsReleased(t *testing.T) {
	podHash := bytes.Repeat([]byte{7}, 16)
	agent := func(pod []byte, o evidence.Origin) func(*replica) {
		return func(r *replica) {
			r.Recorder.ToAgentFrom(identityOf(1), agentID(1), pod, o, leaf(oldIssuer, 1, time.Hour))
			s := r.openAgent(1)
			s.InPod(pod)
			s.From(o)
			r.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
			s.Close()
		}
	}
	client := func(c evidence.Client) func(*replica) {
		c.Identity = identityOf(1)
		c.Caller = identityOf(1)
		return func(r *replica) { r.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour)) }
	}
	const silent, exited, forceDeleted, evicted, revoked, expired = "silent", "pod exited", "pod or node force-deleted",
		"machine evicted", "identity revoked", "certificate expired"
	const removed = "root removed"
	kinds := []struct {
		name     string
		start    func(*replica)
		hostPath bool
		released []string
	}{
		{"sidecar agent", agent(podHash, evidence.Origin{}), false, []string{exited, revoked}},
		{"sidecar agent with a hostPath volume", agent(podHash, evidence.Origin{}), true, []string{revoked}},
		{"node agent", agent(podHash, evidence.Origin{NodeAgent: true}), true, nil},
		{"machine's agent", agent(nil, evidence.Origin{Machine: "vm1", MachineUID: "1"}), false, []string{evicted}},
		{"Istio agent", client(evidence.Client{Pod: podHash, Renews: true}), false, []string{exited, revoked}},
		{"ztunnel", client(evidence.Client{Pod: podHash, Renews: true, Exact: true}), true, []string{exited, revoked}},
		{"Linkerd proxy", client(evidence.Client{Pod: podHash, Renews: true, FixedRoots: true}), false,
			[]string{exited, revoked}},
		{"client on a machine", client(evidence.Client{Renews: true, Machine: "vm1", MachineUID: "1"}), false,
			[]string{evicted}},
		{"client outside a pod", client(evidence.Client{Renews: true}), false, []string{revoked}},
		{"Kubernetes certificate request", client(evidence.Client{}), false, []string{revoked}},
		{"admin credential", client(evidence.Client{Pod: []byte("hash of its key")}), false, []string{revoked}},
	}
	for _, kind := range kinds {
		for _, end := range []string{silent, exited, forceDeleted, evicted, revoked, expired, removed} {
			t.Run(kind.name+"/"+end, func(t *testing.T) {
				dir := t.TempDir()
				withReplicas(t, func(w *replicaSet) {
					var ended atomic.Bool
					start := func() *replica {
						r := w.start("a", w.journaled(dir))
						r.Liveness.WatchPods(func(evidence.Client) (bool, bool) { return !ended.Load() || end == silent, true })
						r.Exclusions.WatchExclusions(func(_ string, o evidence.Origin) bool { // as package csr does
							return ended.Load() && ((end == evicted && o.Machine != "") ||
								(end == revoked && o.Machine == "" && !o.NodeAgent))
						})
						if r.Exclusions.SetRemoved([]string{newIssuer}); ended.Load() && end == removed {
							r.Exclusions.SetRemoved([]string{oldIssuer})
						}
						return r
					}
					r := start()
					kind.start(r)
					r.acknowledge(2, leaveOldIssuer)
					sleep(15 * time.Second)
					r.expect("before", consumerCounts{behind: 1, settled: 0})

					switch ended.Store(true); end {
					case exited:
						r.Liveness.PodTerminated(podHash, kind.hostPath)
					case removed:
						r.Exclusions.SetRemoved([]string{oldIssuer})
					case expired:
						sleep(time.Hour + time.Minute)
					}
					want := 1
					if end == expired || end == removed || slices.Contains(kind.released, end) {
						want = 0
					}
					sleep(30 * time.Second)
					r.expect("after", consumerCounts{behind: want, settled: 0})

					r.kill()
					r = start()
					r.acknowledge(3, leaveOldIssuer)
					sleep(15 * time.Second)
					if e := r.expect("after a crash of the server", consumerCounts{behind: want, settled: 0}); !e.Lost.IsZero() {
						t.Errorf("unknown consumers count until %v", e.Lost)
					}
				})
			})
		}
	}
}

// Exited processes must not hide a live pod.
func TestEveryLaggingConsumerIsNamed(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		m := reportOf(testAgent{number: 1, generation: 0}, oldIssuer, newIssuer)
		for n := range 110 {
			pod := fmt.Sprint("demo/dead-", n)
			m.Details = append(m.Details, &chanceryv1.ReportedConsumer{
				Name: "pod " + pod + ", pid 7", Pod: pod, Issuers: [][]byte{unhex(oldIssuer)}, Why: "not connected",
			})
		}
		for pod, issuer := range map[string]string{"demo/live": oldIssuer, "demo/renewed": newIssuer} {
			m.Details = append(m.Details, &chanceryv1.ReportedConsumer{
				Name: "pod " + pod + ", pid 8", Pod: pod, Generation: 2, Issuers: [][]byte{unhex(issuer)},
				Connected: true,
			})
		}
		s := r.openAgent(1)
		s.From(evidence.Origin{Cluster: "east", Node: "n2", NodeAgent: true})
		r.report(s, m)
		r.acknowledge(2, leaveOldIssuer)
		sleep(15 * time.Second)

		if e := r.expect("connected", consumerCounts{behind: 1, settled: 0}); !named(e, "node east/n2", "pod demo/live, pid 8: still has an SVID") ||
			!named(e, "", " more") {
			t.Errorf("the status record has %+v", e.Sample)
		}
		check := func(why string) {
			t.Helper()
			all, omitted := r.Lagging.Laggards(time.Now(), 1000)
			if len(all) != 111 || omitted != 0 || all[0].Pod != "demo/live" || all[0].Node != "east/n2" ||
				!strings.Contains(all[0].Why, why) {
				t.Errorf("%d listed and %d omitted, starting with %+v", len(all), omitted, all[0])
			}
			for _, pod := range []string{"demo/live", all[110].Pod, "demo/absent"} {
				inPod := func(l evidence.Laggard) bool { return l.Pod == pod }
				want := slices.DeleteFunc(slices.Clone(all), func(l evidence.Laggard) bool { return !inPod(l) })
				if got := r.Lagging.LaggardsAt(time.Now(), inPod); !reflect.DeepEqual(got, want) && len(got)+len(want) > 0 {
					t.Errorf("pod %s has %+v", pod, got)
				}
			}
		}
		check("old issuer")
		s.Close()
		check("its agent has been disconnected")

		// A sidecar agent cannot make the server remember as many.
		m.Agent = agentID(2)
		r.report(r.openAgent(2), m)
		if all, _ := r.Lagging.Laggards(time.Now(), 1000); len(all) != 111+6 ||
			!slices.ContainsFunc(all, func(l evidence.Laggard) bool { return l.Process == "up to 107 other consumers" }) {
			t.Errorf("%d listed", len(all))
		}
	})
}
