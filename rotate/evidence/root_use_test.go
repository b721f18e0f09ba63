package evidence_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
)

const (
	stale  = syncwire.Delivered + ": " + syncwire.KeepsOldRoots + ": listener 127.0.0.1:443 has refused the new chain"
	unread = syncwire.Delivered + ": " + syncwire.MayKeepOldRoots + ": it was reloaded"
)

func assured(n int, assurances ...string) *chanceryv1.ConsumersState {
	m := reportOf(testAgent{number: n, generation: 2})
	for i, a := range assurances {
		m.Details = append(m.Details,
			&chanceryv1.ReportedConsumer{Name: fmt.Sprint("program ", i), Generation: 2, Connected: true, Assurance: a})
	}
	return m
}

func TestEveryReplicaKnowsWhoKeepsOldRoots(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		c := w.start("c")
		all := []*replica{a, b, c}
		live := []document.LogState{{Replica: "a"}, {Replica: "b"}, {Replica: "c"}}
		expect := func(when, want string) {
			t.Helper()
			for _, r := range all {
				now := time.Now()
				for _, u := range []statusrecord.RootUse{r.Programs.RootUse(live, now), statusrecord.RootUseOf(live, r.statusRecords.All(), now)} {
					got := fmt.Sprint(u.Stale.Count, u.Unverified.Count, u.Unknown)
					if got != want || (u.Stale.Count > 0 && u.Stale.String() != "program 6, of agent "+identityOf(1)) {
						t.Errorf("%s, at %s: got %s, %+v; want %s", when, r.statusRecords.Replica(), got, u, want)
					}
				}
			}
		}
		if u := statusrecord.RootUseOf(live, a.statusRecords.All(), time.Now()); len(u.Unknown) != 3 {
			t.Errorf("from records without counts: %+v", u)
		}
		// The last program is beyond those that the ledger keeps by name.
		verified := slices.Repeat([]string{syncwire.ProvenWithControl, syncwire.AcknowledgedByProxy}, 3)
		b.report(b.openAgent(2), assured(2, syncwire.Acknowledged, syncwire.Delivered))
		c.Recorder.ToClient(pod(3), leaf(oldIssuer, 2, time.Hour))
		for _, r := range all {
			r.acknowledge(0, document.Goal{})
		}
		s := a.openAgent(1)
		a.report(s, assured(1, append(verified, stale)...))
		sleep(30 * time.Second)
		expect("between rotations", "1 4 []")
		s.Close()
		sleep(20 * time.Second)
		expect("while its agent reconnects", "1 4 []")
		s = c.openAgent(1)
		c.report(s, assured(1, append(verified, stale)...))
		sleep(30 * time.Second)
		if u := b.Programs.RootUse(live, time.Now()); u.Stale.Count != 1 {
			t.Errorf("while two replicas count it: %+v", u)
		}
		sleep(time.Minute)
		expect("after its agent has moved", "1 4 []")
		c.report(s, assured(1, append(verified, syncwire.ProvenWithControl)...))
		sleep(time.Minute)
		expect("once it is corrected", "0 3 []")
		c.stop()
		all = all[:2]
		sleep(4 * time.Minute)
		expect("without a replica", "0 3 [c]")
	})
}

func TestAProbeWithoutAControlVerifiesNothing(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.acknowledge(0, document.Goal{})
		r.report(r.openAgent(1), assured(1, syncwire.ProvenWithControl, syncwire.Proven))
		u := r.Programs.RootUse([]document.LogState{{Replica: "a"}}, time.Now())
		got := u.Unverified.String()
		want := "program 1, of agent " + identityOf(1)
		if got != want {
			t.Errorf("not verified: %s; want %s", got, want)
		}
	})
}

func TestAnAbsentAgentsProgramMayBeStaleUntilItsSVIDExpires(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		c := w.start("c")
		live := []document.LogState{{Replica: "a"}, {Replica: "b"}, {Replica: "c"}}
		for _, r := range []*replica{a, b, c} {
			r.acknowledge(0, document.Goal{})
		}
		s := a.openAgent(1)
		m := assured(1, stale)
		a.report(s, m)
		s.Close()
		sleep(time.Until(m.GetUntil().AsTime()) - time.Minute)
		if u := b.Programs.RootUse(live, time.Now()); !u.MayBeStale || u.Stale.Count != 0 {
			t.Errorf("before the expiry: %+v", u)
		}
		sleep(3 * time.Minute)
		if u := b.Programs.RootUse(live, time.Now()); u.MayBeStale {
			t.Errorf("after the expiry: %+v", u)
		}
	})
}

func TestRootUseIsUnknownUntilAgentsReportAfterARestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "consumers")
	withReplicas(t, func(w *replicaSet) {
		saving := func(c *evidence.Config) {
			c.File = file
			c.Sealer = w.sealer
		}
		r := w.start("a", saving)
		live := []document.LogState{{Replica: "a"}}
		r.acknowledge(0, document.Goal{})
		r.report(r.openAgent(1), assured(1, stale))
		r.stop()
		r = w.start("a", saving)
		r.acknowledge(0, document.Goal{})
		if u := r.Programs.RootUse(live, time.Now()); len(u.Unknown) != 1 {
			t.Errorf("before the report: %+v", u)
		}
		r.report(r.openAgent(1), assured(1, stale))
		if u := r.Programs.RootUse(live, time.Now()); len(u.Unknown) != 0 || u.Stale.Count != 1 {
			t.Errorf("after the report: %+v", u)
		}
	})
}

func TestStaleReaderHoldsAGateOnlyOnRequestAndIsNoFailure(t *testing.T) {
	for before, why := range map[int]string{0: syncwire.KeepsOldRoots, 5: "1 other consumer"} {
		for _, await := range []bool{false, true} {
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a", func(c *evidence.Config) { c.AwaitDelivered = await })
				r.report(r.openAgent(1), assured(1, append(slices.Repeat([]string{syncwire.Proven}, before), stale)...))
				r.acknowledge(2, document.Goal{Generation: 2, Live: true, Planned: true, Switching: true})
				sleep(time.Minute)
				e := r.stored()
				held := len(e.Behind) > 0
				if held != await || named(e, identityOf(1), why) != await || e.Failure != "" ||
					!strings.HasPrefix(e.Stale, "1\n") {
					t.Errorf("with awaitDelivered %t: %+v", await, e)
				}
			})
		}
	}
}

func TestAccessTimesAreAGuessAtEveryReplica(t *testing.T) {
	for _, await := range []bool{false, true} {
		withReplicas(t, func(w *replicaSet) {
			a := w.start("a", func(c *evidence.Config) { c.AwaitDelivered = await })
			b := w.start("b")
			a.report(a.openAgent(1), assured(1, unread))
			a.acknowledge(2, document.Goal{Generation: 2, Live: true, Planned: true, Switching: true})
			sleep(time.Minute)
			u := b.Programs.RootUse([]document.LogState{{Replica: "a"}}, time.Now())
			if u.MayBeStale || u.Unread().Count != 1 || !u.Suspected() {
				t.Errorf("%+v", u)
			}
			if e := a.stored(); (len(e.Behind) > 0) != await || named(e, identityOf(1), "its old roots") != await {
				t.Errorf("with awaitDelivered %t: %+v", await, e)
			}
		})
	}
}
