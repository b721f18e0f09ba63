package evidence_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// stillLagging merges the evidence of two replicas as the consumers gate does, and counts the result.
func stillLagging(a, b statusrecord.Evidence) (n int) {
	settled := map[uint64]bool{}
	for _, e := range []statusrecord.Evidence{a, b} {
		for _, x := range e.Settled {
			settled[x] = true
		}
	}
	behind := map[uint64]bool{}
	for _, e := range []statusrecord.Evidence{a, b} {
		for _, x := range e.Behind {
			if x.Here || !settled[x.Consumer] {
				behind[x.Consumer] = true
			}
		}
	}
	return len(behind)
}

// A consumer that got its certificate from one replica and then uses another lags until the second one settles it,
// based on a confirmation that is newer than the first one's listing.
func TestD2AnotherReplicaSettlesALaggingConsumer(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		s := b.openAgent(1)
		b.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
		a.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 1, time.Hour))
		a.Recorder.ToClient(pod(2), leaf(oldIssuer, 1, time.Hour))
		b.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour)) // b is ahead of a
		sleep(20 * time.Minute)
		b.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour)) // confirms the previous response, but it may have called a since
		a.acknowledge(5, trustNewBundle)
		b.acknowledge(5, trustNewBundle)
		sleep(20 * time.Second)
		if n := stillLagging(a.expect("at first, a", consumerCounts{behind: 2, settled: 0}), b.expect("at first, b", consumerCounts{behind: 1, settled: 0})); n != 2 {
			t.Errorf("%d are left", n)
		}
		b.report(s, reportOf(testAgent{number: 1, generation: 2}, oldIssuer))
		sleep(12 * time.Second)
		if n := stillLagging(a.expect("the agent has it, a", consumerCounts{behind: 2, settled: 0}), b.expect("the agent has it, b", consumerCounts{behind: 0, settled: 1})); n != 1 {
			t.Errorf("%d are left", n)
		}
		sleep(20 * time.Minute)
		b.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour)) // confirms a response from before b saw a's listing
		sleep(20 * time.Minute)
		b.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour))
		sleep(12 * time.Second)
		// The certificates from a have expired.
		if n := stillLagging(a.expect("the client has it, a", consumerCounts{behind: 0, settled: 0}), b.expect("the client has it, b", consumerCounts{behind: 0, settled: 0})); n != 0 {
			t.Errorf("%d are left", n)
		}
	})
}

// A report from before another replica listed the agent proves nothing, so a new report is requested.
func TestD2SettledIsNewerThanBehind(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		s := b.openAgent(1)
		b.report(s, reportOf(testAgent{number: 1, generation: 1}, newIssuer))
		sleep(time.Minute)
		a.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 1, time.Hour))
		b.acknowledge(5, leaveOldIssuer)
		a.acknowledge(5, leaveOldIssuer)
		sleep(20 * time.Second)
		if n := stillLagging(a.expect("a", consumerCounts{behind: 1, settled: 0}), b.expect("b", consumerCounts{behind: 0, settled: 0})); n != 1 || b.asked.Load() == 0 {
			t.Errorf("%d are left, and it was asked %d times", n, b.asked.Load())
		}
		b.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer, newIssuer))
		sleep(12 * time.Second)
		b.expect("it has that certificate", consumerCounts{behind: 1, settled: 0})
		b.report(s, reportOf(testAgent{number: 1, generation: 1}, newIssuer))
		sleep(12 * time.Second)
		if n := stillLagging(a.expect("a", consumerCounts{behind: 1, settled: 0}), b.expect("it has replaced it", consumerCounts{behind: 0, settled: 1})); n != 0 {
			t.Errorf("%d are left", n)
		}
		asked := b.asked.Load()
		s.Close()
		sleep(12 * time.Second)
		b.expect("it has gone, and cannot go back", consumerCounts{behind: 0, settled: 1})
		if sleep(time.Minute); b.asked.Load() != asked {
			t.Error("it is asked, though it has answered")
		}
		again := a.openAgent(1) // it reports differently to the other replica
		a.report(again, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
		sleep(12 * time.Second)
		if n := stillLagging(a.expect("a", consumerCounts{behind: 1, settled: 0}), b.expect("b", consumerCounts{behind: 0, settled: 1})); n != 1 {
			t.Errorf("%d are left: what it says itself is newer", n)
		}
	})
}

// After a crash without a journal, the sets stay valid for their own goal. For any other goal the consumers are
// unknown, and count until the announced maximum NotAfter. After a clean stop they count only until the last actual
// expiry.
func TestD2EvidenceDoesNotVanish(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 1, time.Hour))
		r.Recorder.ToClient(pod(2), leaf(oldIssuer, 1, time.Hour))
		s := r.openAgent(3)
		r.report(s, reportOf(testAgent{number: 3, generation: 2}, oldIssuer))
		r.acknowledge(5, trustNewBundle)
		sleep(2 * time.Second)
		before := r.expect("at first", consumerCounts{behind: 2, settled: 0})
		r.kill()

		r = w.start("a")
		if e := r.stored(); len(e.Behind) != 2 || e.MaxNotAfter.Before(before.MaxNotAfter) {
			t.Errorf("before it has acknowledged, it says %+v", e)
		}
		if err := r.Acknowledge(w.t.Context(), 6, 5, trustNewBundle); err != nil { // the phase is the same
			t.Fatal(err)
		}
		sleep(2 * time.Second)
		e := r.expect("for the same goal", consumerCounts{behind: 2, settled: 0})
		if !e.Lost.IsZero() || e.MaxNotAfter.Before(before.MaxNotAfter) || !named(e, "before this server's last start", "has not reported") {
			t.Errorf("for the same goal: %+v", e)
		}
		r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 2}, oldIssuer))
		r.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour)) // may not arrive
		sleep(12 * time.Second)
		r.expect("one has said it", consumerCounts{behind: 1, settled: 0})
		r.acknowledge(7, leaveOldIssuer)
		sleep(2 * time.Second)
		if e = r.expect("for another goal", consumerCounts{behind: 2, settled: 0}); !e.Lost.Equal(before.MaxNotAfter) {
			t.Errorf("for another goal, lost until %s; want %s", e.Lost, before.MaxNotAfter)
		}
		r.kill()
		r = w.start("a")
		r.acknowledge(7, leaveOldIssuer)
		sleep(2 * time.Second)
		if e = r.expect("killed once more", consumerCounts{behind: 2, settled: 0}); !e.Lost.Equal(before.MaxNotAfter) {
			t.Errorf("killed once more, lost until %s; want %s", e.Lost, before.MaxNotAfter)
		}
		r.acknowledge(8, document.Goal{})
		if sleep(12 * time.Second); !r.stored().Lost.After(before.MaxNotAfter) {
			t.Errorf("with no goal, lost until %s", r.stored().Lost)
		}
		sleep(4 * time.Hour)
		if e = r.expect("all has ended", consumerCounts{behind: 0, settled: 0}); !e.Lost.IsZero() {
			t.Errorf("lost until %s", e.Lost)
		}
		x := leaf(oldIssuer, 2, time.Minute)
		r.Recorder.ToClient(pod(2), x)
		r.stop()
		if _, err := r.Reserve(w.t.Context(), x.NotAfter); err == nil {
			t.Error("a certificate is signed after the last note")
		}
		r = w.start("a")
		r.acknowledge(9, trustNewBundle)
		sleep(2 * time.Second)
		if e = r.expect("after an orderly stop", consumerCounts{behind: 0, settled: 0}); !e.Lost.Equal(x.NotAfter.UTC()) {
			t.Errorf("after an orderly stop, lost until %s; want %s", e.Lost, x.NotAfter)
		}
		r.kill()
		sleep(time.Hour)
		r = w.start("a") // the store may have been unreachable until just before the crash
		r.acknowledge(10, leaveOldIssuer)
		sleep(2 * time.Second)
		if e = r.stored(); e.Lost.Before(time.Now().Add(time.Hour)) {
			t.Errorf("after a time of which nobody knows, lost until %s", e.Lost)
		}
		r.stop()
		for _, served := range []bool{false, true} {
			fresh := w.start(fmt.Sprint("b", served), func(c *evidence.Config) { c.Served = served })
			fresh.acknowledge(9, trustNewBundle)
			sleep(2 * time.Second)
			if e = fresh.stored(); served == e.Lost.IsZero() {
				t.Errorf("without a note, served %v: lost until %s", served, e.Lost)
			}
			fresh.stop()
		}
	})
}

// A certificate with the default lifetime neither waits nor touches the store. A longer one waits once, until it is
// announced. Without the store, few requests wait, and only briefly.
func TestD2MaximumNotAfterIsAnnounced(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a", func(c *evidence.Config) {
			c.Lifetime = time.Hour
			c.MaxLifetime = 24 * time.Hour
		})
		sleep(2 * time.Second)
		reserve := func(lifetime time.Duration) time.Duration {
			t.Helper()
			begun := time.Now()
			until, err := r.Reserve(w.t.Context(), begun.Add(lifetime))
			if err != nil {
				t.Fatal(err)
			}
			if away := w.store.down.Load(); until.IsZero() == away || (away && until.Unix() > max(r.statusRecords.Announced(), time.Now().Add(time.Hour).Unix())) {
				t.Errorf("one for %s may end at %s; announced is %s", lifetime, until, r.stored().MaxNotAfter)
			}
			return time.Since(begun)
		}
		for range 4 * 60 { // over four hours
			puts := w.store.puts.Load()
			reads := w.store.reads.Load()
			for range 100 {
				if d := reserve(time.Hour); d != 0 {
					t.Fatalf("a usual certificate waits for %s", d)
				}
			}
			if w.store.puts.Load() != puts || w.store.reads.Load() != reads {
				t.Fatal("the store is asked for a certificate")
			}
			sleep(time.Minute)
		}
		before := w.store.puts.Load()
		if d := reserve(5 * time.Hour); d > 1100*time.Millisecond || time.Until(r.stored().MaxNotAfter) < 5*time.Hour {
			t.Errorf("an unusual one waited for %s, and announced is %s", d, r.stored().MaxNotAfter)
		}
		for range 60 {
			if d := reserve(5 * time.Hour); d > 0 {
				t.Errorf("another one waits for %s", d)
			}
			sleep(time.Minute)
		}
		if n := w.store.puts.Load() - before; n > 70 {
			t.Errorf("%d writes in an hour", n)
		}
		w.store.down.Store(true)
		var waited time.Duration
		slow := 0
		for range 600 {
			d := reserve(10 * time.Hour)
			if waited += d; d > 0 {
				slow++
			}
			sleep(100 * time.Millisecond)
		}
		if slow == 0 || slow > 8 || waited > time.Duration(slow)*2100*time.Millisecond {
			t.Errorf("without the store %d of 600 waited, for %s", slow, waited)
		}
		w.store.down.Store(false)
		sleep(time.Minute)
		if d := reserve(10 * time.Hour); d > 0 {
			t.Errorf("with the store again it waits for %s", d)
		}
	})
}

// 10,000 agents on two servers acknowledge each of two phases over half a minute.
func TestD2TenThousandAgentsCostTheStoreTenWritesAMinute(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		const agents = 10_000
		a := w.start("a")
		b := w.start("b")
		streams := make([]*evidence.Stream, agents)
		for i := range streams {
			r := []*replica{a, b}[i%2]
			streams[i] = r.openAgent(i)
			r.report(streams[i], reportOf(testAgent{number: i, generation: 1}, oldIssuer))
			a.Recorder.ToAgent(identityOf(i), agentID(i), leaf(oldIssuer, 1, time.Hour))
		}
		sleep(2 * time.Minute)
		begun := time.Now()
		before := w.store.puts.Load()
		for version, phase := range []struct {
			goal       document.Goal
			generation uint64
			issuer     string
		}{{trustNewBundle, 2, oldIssuer}, {leaveOldIssuer, 2, newIssuer}} {
			a.acknowledge(uint64(5+version), phase.goal)
			b.acknowledge(uint64(5+version), phase.goal)
			sleep(15 * time.Second)
			if n := stillLagging(a.stored(), b.stored()); n != agents {
				t.Errorf("%d of %d are left at first", n, agents)
			}
			for i, s := range streams {
				[]*replica{a, b}[i%2].report(s, reportOf(testAgent{number: i, generation: phase.generation}, phase.issuer))
				if i%(agents/300) == 0 {
					sleep(100 * time.Millisecond)
				}
			}
			sleep(12 * time.Second)
			if n := stillLagging(a.stored(), b.stored()); n != 0 {
				t.Errorf("%d are left: %d and %d behind, %d and %d settled", n, len(a.stored().Behind), len(b.stored().Behind), len(a.stored().Settled), len(b.stored().Settled))
			}
		}
		minutes := time.Since(begun).Minutes()
		writes := w.store.puts.Load() - before
		t.Logf("%d agents, twice, in %.1f minutes: %d writes of 2 replicas, %.1f a minute each", agents, minutes, writes, float64(writes)/2/minutes)
		if float64(writes)/2/minutes >= 10 {
			t.Errorf("%d writes in %.1f minutes", writes, minutes)
		}
	})
}

// The phase issue of a migration may last for weeks, and every renewal changes the set of lagging consumers. No gate
// waits for that set, so it is written rarely. The next phase is reported at once.
func TestD2InformationalGoalCausesFewWrites(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		const agents = 600
		r := w.start("a")
		streams := make([]*evidence.Stream, agents)
		for i := range streams {
			streams[i] = r.openAgent(i)
			r.report(streams[i], reportOf(testAgent{number: i, generation: 1}, oldIssuer))
		}
		shown := document.Goal{Leave: []string{oldIssuer}, Shown: true}
		r.acknowledge(5, shown)
		sleep(2 * time.Second)
		r.expect("as issue begins", consumerCounts{behind: agents, settled: 0})
		before := w.store.puts.Load()
		for i, s := range streams { // one renews each second; half of them get the new trust domain
			r.report(s, reportOf(testAgent{number: i, generation: 1}, []string{oldIssuer, newIssuer}[i%2]))
			sleep(time.Second)
		}
		writes := w.store.puts.Load() - before
		t.Logf("%d writes in %d minutes", writes, agents/60)
		if writes > 2*agents/60 { // one heartbeat a minute, plus the announcements
			t.Errorf("%d writes in %d minutes", writes, agents/60)
		}
		sleep(7 * time.Minute)
		r.expect("later", consumerCounts{behind: agents / 2, settled: 0})
		r.report(streams[0], reportOf(testAgent{number: 0, generation: 1}, newIssuer))
		r.acknowledge(6, leaveOldIssuer)
		sleep(2 * time.Second)
		r.expect("as reissue begins", consumerCounts{behind: agents/2 - 1, settled: 0})
		r.report(streams[2], reportOf(testAgent{number: 2, generation: 1}, newIssuer))
		sleep(12 * time.Second)
		r.expect("in reissue", consumerCounts{behind: agents/2 - 2, settled: 0})
	})
}

// A recovery discards the status records. Agents get a moment to report, while they may hold earlier certificates.
func TestAgentsHaveAMomentToReturnAfterARecovery(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		for ago, want := range map[time.Duration]bool{time.Minute: true, 2 * time.Hour: false} {
			start := time.Now()
			r := w.start(fmt.Sprint("a", ago), func(c *evidence.Config) {
				c.MaxLifetime = time.Hour
				c.Recovered = start.Add(-ago)
			})
			r.acknowledge(9, trustNewBundle)
			sleep(2 * time.Second)
			if lost := r.stored().Lost; lost.After(time.Now()) != want || lost.After(start.Add(time.Minute)) {
				t.Errorf("%s after a recovery, lost until %s", ago, lost)
			}
			r.stop()
		}
	})
}
