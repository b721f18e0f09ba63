package evidence_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
)

var afterATheft = document.Goal{Generation: 2, Compromised: true, Urgent: true, Live: true}

// leaveAbsent applies the version of the document that skips the absent consumers.
func (r *replica) leaveAbsent() {
	r.t.Helper()
	r.SetSkips([]wait.Skip{wait.AbsentConsumers})
	if err := r.Acknowledge(r.t.Context(), 6, 5, afterATheft); err != nil {
		r.t.Fatal(err)
	}
	sleep(20 * time.Second)
}

func TestWhoIsAbsent(t *testing.T) {
	// withConsumer reports an agent that has the new roots, and one consumer that lacks them.
	withConsumer := func(c *chanceryv1.ReportedConsumer) func(*replica) {
		return func(r *replica) {
			m := reportOf(testAgent{number: 1, generation: 1}, oldIssuer)
			m.OwnGeneration = new(uint64(2))
			c.Generation = 1
			m.Details = []*chanceryv1.ReportedConsumer{c}
			r.report(r.openAgent(1), m)
		}
	}
	client := func(change func(*evidence.Client)) func(*replica) {
		return func(r *replica) {
			c := pod(1)
			change(&c)
			r.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour))
		}
	}
	proxy := func(running, known bool) func(*replica) {
		return func(r *replica) {
			r.Liveness.WatchPods(func(evidence.Client) (bool, bool) { return running, known })
			client(func(c *evidence.Client) { c.Renews = true })(r)
		}
	}
	for name, c := range map[string]struct {
		add             func(*replica)
		absent, clients bool
	}{
		"a disconnected agent": {add: func(r *replica) {
			s := r.openAgent(1)
			r.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
			s.Close()
		}, absent: true},
		"a connected agent":          {add: func(r *replica) { r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 1}, oldIssuer)) }},
		"an exited process":          {add: withConsumer(&chanceryv1.ReportedConsumer{Exited: true}), absent: true},
		"files without a writer":     {add: withConsumer(&chanceryv1.ReportedConsumer{WritesFiles: new(true)}), absent: true},
		"a process that reconnects":  {add: withConsumer(&chanceryv1.ReportedConsumer{Recent: true})},
		"a connected process":        {add: withConsumer(&chanceryv1.ReportedConsumer{Connected: true})},
		"a minted SVID":              {add: client(func(c *evidence.Client) { c.API = "mint" }), absent: true},
		"a pod's signed request":     {add: client(func(*evidence.Client) {}), clients: true},
		"a running proxy":            {add: proxy(true, true), clients: true},
		"a proxy that may run":       {add: proxy(false, false), clients: true},
		"a proxy whose pod has gone": {add: proxy(false, true), absent: true, clients: true},
	} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a")
			c.add(r)
			r.acknowledge(5, afterATheft)
			sleep(10 * time.Minute)
			r.expect(name+", before the skip", consumerCounts{behind: 1, settled: 0})
			r.leaveAbsent()
			e := r.stored()
			if (len(e.Behind) == 0) != c.absent || (e.Clients != statusrecord.NoClients) != c.clients {
				t.Errorf("%s: %+v", name, e)
			}
		})
	}
}

// Replica a has known the agent earlier, so it finds it absent. That must not settle it for b.
func TestARestartMakesNoAgentAbsent(t *testing.T) {
	for _, crash := range []bool{false, true} {
		dir := t.TempDir()
		withReplicas(t, func(w *replicaSet) {
			onDisk := func(c *evidence.Config) {
				c.File = filepath.Join(dir, "consumers")
				c.Journal = filepath.Join(dir, "journal")
				c.Sealer = w.sealer
			}
			a := w.start("a")
			b := w.start("b", onDisk)
			b.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 1, time.Hour))
			var s *evidence.Stream
			for _, r := range []*replica{a, b} {
				if s != nil {
					s.Close()
				}
				s = r.openAgent(1)
				r.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
				r.acknowledge(5, afterATheft)
			}
			sleep(10 * time.Minute)
			a.leaveAbsent()
			b.leaveAbsent()
			if crash {
				b.kill()
			} else {
				s.Close()
				b.stop()
			}
			sleep(5 * time.Minute)
			b = w.start("b", onDisk)
			b.leaveAbsent()
			a.expect("at the other replica", consumerCounts{behind: 0, settled: 0})
			b.expect("soon after the restart", consumerCounts{behind: 1, settled: 0})
			sleep(time.Minute)
			b.expect("once the agent has had time to return", consumerCounts{behind: 0, settled: 0})
		})
	}
}

func TestUnknownConsumersAreAbsentOnlyWithoutClusters(t *testing.T) {
	for _, clusters := range []bool{false, true} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a", func(c *evidence.Config) {
				c.Served = true
				c.HasClusters = clusters
			})
			r.leaveAbsent()
			if r.stored().Lost.IsZero() {
				t.Error("the agents have had no time to return")
			}
			sleep(time.Minute)
			if e := r.stored(); e.Lost.IsZero() == clusters || (e.Clients == "") != clusters {
				t.Errorf("with clusters %t: %+v", clusters, e)
			}
		})
	}
}

func TestFilesWithAReloadAreInUse(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.acknowledge(0, document.Goal{})
		s := r.openAgent(1)
		for _, writes := range []bool{true, false} {
			m := reportOf(testAgent{number: 1, generation: 2}, oldIssuer)
			m.Details = []*chanceryv1.ReportedConsumer{{Assurance: "acknowledged", WritesFiles: new(writes)}}
			r.report(s, m)
			sleep(30 * time.Second)
			if e := r.stored(); r.Programs.HasFiles(time.Now()) != writes || e.HasFiles(wait.FilesConfirmed) != writes {
				t.Errorf("a consumer writes files: %t, and the record has %q", writes, e.Files)
			}
		}
	})
}
