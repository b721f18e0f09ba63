package controller

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// bubble runs a test with a fake clock.
func bubble(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, f)
}

// TestRootRotation runs a whole rotation with two servers, and checks the signer and the gates in each phase, the logs,
// and the remaining keys.
func TestRootRotation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		b := w.all["b"]
		before := w.state()
		r1 := must(a.k.Document().Active(td, document.KindRoot))
		i1 := must(a.k.Document().Active(td, document.KindIssuer))
		a.m.reconcile(t.Context(), time.Now())
		if len(w.state().Authorities) != 2 || w.phase() != "" {
			t.Fatal("something began by itself")
		}
		// A replica that is not the leader accepts the command.
		if err := b.m.Starter.Start(t.Context(), "uid 0", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		b.audited(t, `"actor":"uid 0"`, "rotate start: rotation", "of the root, reason asked")
		if err := b.m.Starter.Start(t.Context(), "uid 0", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err == nil || !strings.Contains(err.Error(), "in progress") {
			t.Errorf("a second one: %v", err)
		}

		w.runUntil("a", document.PhaseDistribute)
		s := w.state()
		r := s.Rotation
		if s.Generation != before.Generation+1 || r.Generation != s.Generation || r.FromRoot != r1.ID || r.FromIssuer != i1.ID || s.Authorities.Get(document.KindRoot, r.ToRoot) == nil {
			t.Fatalf("generation %d after %d; %+v", s.Generation, before.Generation, r)
		}
		if got := w.issues(a); got != i1.ID {
			t.Errorf("issuer %s signs", got)
		}
		w.checkKeyStore()

		// The gates wait for a replica that does not acknowledge, and name it. They also wait for lagging consumers.
		b.stalled = true
		for range 3 {
			w.acknowledge("a", "b")
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			time.Sleep(time.Minute)
		}
		st := b.m.Status()
		if w.phase() != document.PhaseDistribute || st.Rotation == nil || !slices.ContainsFunc(st.Gates, func(g phases.Gate) bool {
			return g.Name == phases.GateReplicas && !g.Passed && strings.Contains(fmt.Sprint(g.Waiting), "replica b")
		}) {
			t.Fatalf("phase %s; %+v", w.phase(), st.Gates)
		}
		b.stalled = false
		w.behind = []statusrecord.Behind{{Consumer: 7, Until: time.Now().Add(30 * time.Minute)}}
		for range 3 {
			w.acknowledge("a", "b")
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		}
		if w.phase() != document.PhaseDistribute {
			t.Fatal("a consumer that is behind does not count")
		}
		w.behind = nil
		w.acknowledge("a", "b")
		w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		if w.phase() != document.PhaseActivate {
			t.Fatalf("phase %s", w.phase())
		}
		b.k.Refresh(t.Context())
		for _, x := range []*server{a, b} {
			if got := w.issues(x); got != r.ToIssuer {
				t.Errorf("%s signs with %s", x.name, got)
			}
		}
		w.runUntil("a", document.PhaseReissue)
		begun := time.Now()
		w.runUntil("a", document.PhaseRetire)
		if time.Since(begun) > time.Minute {
			t.Errorf("the root stayed for %s, though no server was cut off", time.Since(begun))
		}
		if s := w.state(); s.Authorities.Get(document.KindRoot, r1.ID) != nil || s.Authorities.Get(document.KindIssuer, i1.ID) != nil || s.Generation != before.Generation+2 {
			t.Errorf("generation %d, with %d authorities", s.Generation, len(s.Authorities))
		}
		w.runUntil("a", "")
		s = w.state()
		if len(s.Past) != 1 || s.Past[0].Outcome != document.OutcomeDone || len(s.Authorities) != 2 || must(a.k.Document().Active(td, document.KindRoot)).ID != r.ToRoot {
			t.Fatalf("in the end: %+v; %d authorities", s.Past, len(s.Authorities))
		}
		w.checkKeyStore() // the old root's key is deleted
		for _, words := range [][]string{{"successor is prepared, and distributed"}, {"now signs"}, {"replacing the previous issuer's certificates"}, {"removing it from the bundle"}, {"of the root: done"}} {
			a.audited(t, append(words, "server a", r.ID)...)
		}
		time.Sleep(time.Second)
		b.k.Refresh(t.Context())
		b.m.reconcile(t.Context(), time.Now())
		for _, x := range []*server{a, b} {
			if !strings.Contains(x.log.String(), "outcome=done") ||
				(!strings.Contains(x.log.String(), "phase=retire") && x == a) {
				t.Errorf("the log of %s does not tell of it:\n%s", x.name, x.log)
			}
			w.issues(x)
		}
		if !strings.Contains(a.log.String(), "gate=consumers") {
			t.Errorf("no gate is told:\n%s", a.log)
		}
		want := "# HELP chancery_ca_rotations_ended_total Root and issuer rotations that finished since the server started, by kind and outcome.\n" +
			"# TYPE chancery_ca_rotations_ended_total counter\nchancery_ca_rotations_ended_total{kind=\"root\",outcome=\"done\"} 1\n"
		if err := testutil.GatherAndCompare(a.reg, strings.NewReader(want), "chancery_ca_rotations_ended_total"); err != nil {
			t.Error(err)
		}
	})
}

// The leader dies just before or just after each write of a rotation. The next leader finishes the same rotation, and
// no key in use is lost.
func TestLeaderCrashAtEachWrite(t *testing.T) {
	for _, made := range []bool{false, true} {
		for n, done := 0, false; !done; n++ {
			if n > 30 {
				t.Fatal("it has no end")
			}
			t.Run(fmt.Sprint(made, " ", n), func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					w := newReplicaSet(t, "a b", nil)
					if err := w.makeLeader("b").m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
						t.Fatal(err)
					}
					id := w.state().Rotation.ID
					f := &failingStore{Store: w.store, left: -1}
					a := w.start("a", f)
					w.makeLeader("a")
					f.left = n
					f.applied = made
					for range 150 {
						a.m.reconcile(t.Context(), time.Now())
						if f.dead {
							break
						}
						w.acknowledge("a", "b")
						time.Sleep(time.Minute)
						if w.phase() == "" {
							done = true // the rotation has fewer than n writes
							return
						}
						if !a.k.Election.TakeLease(t.Context()) {
							break // the failing write was this one
						}
					}
					if !f.dead {
						t.Fatal("it did not come to the write")
					}
					w.makeLeader("b")
					w.acknowledge("b")
					w.start("a", w.store)
					w.runUntil("b", "")
					s := w.state()
					if len(s.Past) != 1 || s.Past[0].ID != id || s.Past[0].Outcome != document.OutcomeDone || len(s.Authorities) != 2 || s.Generation != 3 {
						t.Errorf("it ended with %+v, generation %d, %d authorities", s.Past, s.Generation, len(s.Authorities))
					}
					for _, a := range s.Authorities {
						if !w.keys.refs[a.KeyRef] {
							t.Errorf("the key of %s %s is gone", a.Kind, a.ID)
						}
					}
					w.issues(w.all["a"])
					w.issues(w.all["b"])
				})
			})
		}
	}
}

// The lease alternates between two managers, and the one that has just lost it still runs a pass.
func TestLeaseMovesAtEachStep(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		if err := w.all["b"].m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		var seen []document.Phase
		for n := range 400 {
			name := []string{"a", "b"}[n%2]
			w.makeLeader(name).m.reconcile(t.Context(), time.Now())
			w.all[[]string{"b", "a"}[n%2]].m.reconcile(t.Context(), time.Now())
			if p := w.phase(); len(seen) == 0 || seen[len(seen)-1] != p {
				seen = append(seen, p)
			}
			if w.phase() == "" {
				break
			}
			w.acknowledge("a", "b")
			time.Sleep(20 * time.Second)
		}
		want := []document.Phase{"prepare", "distribute", "activate", "reissue", "retire", ""}
		if !slices.Equal(seen, want) && !slices.Equal(seen, want[1:]) {
			t.Errorf("phases were %q", seen)
		}
		if s := w.state(); len(s.Authorities) != 2 || s.Generation != 3 || len(s.Past) != 1 {
			t.Errorf("%d authorities, generation %d, past %+v", len(s.Authorities), s.Generation, s.Past)
		}
		w.checkKeyStore()
	})
}

// No admin command makes a tainted authority sign again, and it is removed from the bundle. A compromised issuer takes
// its root with it.
func TestD6Compromise(t *testing.T) {
	for _, kind := range []document.AuthorityKind{document.KindRoot, document.KindIssuer} {
		t.Run(string(kind), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				w := newReplicaSet(t, "a b", nil)
				a := w.makeLeader("a")
				plan, err := a.m.Planner.Plan(planner.Request{Kind: kind, Reason: document.ReasonCompromised})
				if err != nil || plan.FromRoot == "" || len(plan.Phases) != 5 || !strings.Contains(strings.Join(plan.Notes, "\n"), "tainted immediately") ||
					(kind == document.KindIssuer) != strings.Contains(strings.Join(plan.Notes, "\n"), "X509_V_FLAG_CRL_CHECK_ALL") || !strings.Contains(strings.Join(plan.Notes, "\n"), "gets a new key") {
					t.Errorf("plan: %+v, %v", plan, err)
				}
				if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: kind, Reason: document.ReasonCompromised}); err != nil {
					t.Fatal(err)
				}
				a.audited(t, "rotate start", "reason compromised")
				r := w.state().Rotation
				if x := w.state().Authorities.Get(document.KindIssuer, r.FromIssuer); r.Kind != document.KindRoot || x.Tainted == nil || (w.state().Authorities.Get(document.KindRoot, r.FromRoot).Tainted != nil) != (kind == document.KindRoot) {
					t.Fatalf("%+v; issuer %+v", r, x)
				}
				for _, phase := range []document.Phase{document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue} {
					w.runUntil("a", phase)
					version := a.k.Document().Version
					for _, what := range []string{"abort", "rollback"} {
						if err := a.m.Commands.Change(t.Context(), "test", Change{What: what}); err == nil || a.k.Document().Version != version {
							t.Errorf("%s in %s: %v", what, phase, err)
						}
					}
				}
				w.runUntil("a", "")
				s := w.state()
				if s.Authorities.Get(document.KindRoot, r.FromRoot) != nil || s.Authorities.Get(document.KindIssuer, r.FromIssuer) != nil || s.Past[0].Outcome != document.OutcomeDone {
					t.Errorf("in the end there are %d authorities, %+v", len(s.Authorities), s.Past)
				}
				w.checkKeyStore() // the tainted keys are gone, too
			})
		})
	}
}

// Root and issuer rotations can be rolled back in every phase before retire, which restores the original signer and
// roots.
func TestRollbackInEachPhase(t *testing.T) {
	for _, kind := range []document.AuthorityKind{document.KindRoot, document.KindIssuer} {
		for _, phase := range []document.Phase{document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue, document.PhaseRetire} {
			if kind == document.KindIssuer && phase == document.PhaseRetire {
				continue
			}
			t.Run(fmt.Sprint(kind, " ", phase), func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					w := newReplicaSet(t, "a b", nil)
					a := w.makeLeader("a")
					if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: kind, Reason: document.ReasonRequested}); err != nil {
						t.Fatal(err)
					}
					r := w.state().Rotation
					w.runUntil("a", phase)
					err := w.all["b"].m.Commands.Change(t.Context(), "uid 7", Change{What: "rollback", Rotation: r.ID})
					if phase == document.PhaseRetire {
						if err == nil || !strings.Contains(err.Error(), "another rotation") {
							t.Errorf("once the old root is gone: %v", err)
						}
						return
					}
					if err != nil {
						t.Fatal(err)
					}
					w.all["b"].audited(t, `"actor":"uid 7"`, "rotate rollback: rotation "+r.ID)
					w.runUntil("a", "")
					s := w.state()
					want := document.OutcomeAborted
					if phase == document.PhaseActivate || phase == document.PhaseReissue {
						want = document.OutcomeRolledBack
					}
					if s.Past[0].Outcome != want {
						t.Errorf("outcome %q", s.Past[0].Outcome)
					}
					w.acknowledge("a", "b")
					for _, x := range []*server{a, w.all["b"]} {
						if got := w.issues(x); got != r.FromIssuer {
							t.Errorf("%s signs with %s", x.name, got)
						}
					}
					if roots := must(a.k.Document().Bundle(td)).Roots(); len(roots) != 1 {
						t.Errorf("%d roots", len(roots))
					}
					w.checkKeyStore()
				})
			})
		}
	}
}

// Pause, resume and override are audited with their actor before they take effect. Without the audit log, nothing
// changes.
func TestInvariant10ChangesAreAuditedFirst(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		b := w.all["b"]
		if err := b.m.Commands.Change(t.Context(), "test", Change{What: "pause"}); err == nil || !strings.Contains(err.Error(), "no rotation") {
			t.Errorf("without a rotation: %v", err)
		}
		if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		w.runUntil("a", document.PhaseDistribute)
		id := w.state().Rotation.ID
		b.stalled = true
		for name, c := range map[string]Change{
			"another rotation": {What: "pause", Rotation: "ff"}, "no such change": {What: "stop"}, "no such gate": {What: "override", Gate: "door", Because: "x"},
			"no reason": {What: "override", Gate: phases.GateReplicas}, "not paused": {What: "resume"},
		} {
			if err := b.m.Commands.Change(t.Context(), "test", c); err == nil {
				t.Errorf("%s: no error", name)
			}
		}
		if err := b.m.Commands.Change(t.Context(), "uid 1", Change{What: "pause", Rotation: id}); err != nil {
			t.Fatal(err)
		}
		b.stalled = false
		for range 5 {
			w.acknowledge("a", "b")
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			time.Sleep(30 * time.Minute)
		}
		if w.phase() != document.PhaseDistribute || !strings.Contains(a.log.String(), "rotation is paused") {
			t.Errorf("while paused it went on to %s:\n%s", w.phase(), a.log)
		}
		b.stalled = true
		if err := a.m.Commands.Change(t.Context(), "uid 2", Change{What: "resume"}); err != nil {
			t.Fatal(err)
		}
		delete(w.records, "b") // as if it had never reported
		w.acknowledge("a")
		for range 3 {
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			time.Sleep(40 * time.Minute)
		}
		if n := strings.Count(a.log.String(), "rotation is waiting"); n != 1 || !strings.Contains(a.log.String(), "replica b") {
			t.Errorf("%d warnings in two hours say who is waited for:\n%s", n, a.log)
		}
		for _, gate := range []string{phases.GateReplicas, phases.GateConsumers} {
			if err := a.m.Commands.Change(t.Context(), "uid 3", Change{What: "override", Gate: gate, Because: "b burnt down"}); err != nil {
				t.Fatal(err)
			}
			a.audited(t, `"actor":"uid 3"`, "gate "+gate, "b burnt down")
		}
		w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		if w.phase() != document.PhaseActivate {
			t.Errorf("with both gates overridden it is in %s: %+v", w.phase(), a.m.Status().Gates)
		}
		b.audited(t, `"actor":"uid 1"`, "rotate pause: rotation "+id)
		a.audited(t, `"actor":"uid 2"`, "rotate resume")

		// Without an audit log nothing happens.
		version := a.k.Document().Version
		a.m.config.Log.Close()
		if err := a.m.Commands.Change(t.Context(), "test", Change{What: "pause"}); err == nil {
			t.Error("it was paused without a line in the audit log")
		}
		w.acknowledge("a", "b")
		b.stalled = false
		w.acknowledge("b")
		a.m.reconcile(t.Context(), time.Now())
		if w.phase() != document.PhaseActivate || !strings.Contains(a.m.Status().Failure, "audit log") {
			t.Errorf("it went from version %d to %d, %s: %q", version, a.k.Document().Version, w.phase(), a.m.Status().Failure)
		}
	})
}

func TestAbortDuringTheLeadersPass(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		w.runUntil("a", document.PhaseDistribute)

		// The leader reads the status records after it has checked that a rotation runs.
		records := a.m.config.StatusRecords
		a.m.config.StatusRecords = statusRecords{all: func() []statusrecord.Record {
			a.m.config.StatusRecords = records
			if err := a.m.Commands.Change(t.Context(), "test", Change{What: "abort"}); err != nil {
				t.Error(err)
			}
			return records.All()
		}}
		w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		r := w.state().Rotation
		failure := a.m.Status().Failure
		if r != nil || failure != "" {
			t.Errorf("rotation = %+v, error = %q; want neither", r, failure)
		}
	})
}

// An issuer is rotated at half of its lifetime. A root is rotated only at an age that an admin has set.
func TestD11Policy(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		first := w.issues(w.makeLeader("a"))
		for range 45 { // hours; the issuer lasts 100
			w.acknowledge("a", "b")
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			time.Sleep(time.Hour)
		}
		if w.state().Rotation != nil || len(w.state().Authorities) != 2 {
			t.Fatal("before half of its life something began")
		}
		time.Sleep(6 * time.Hour)
		w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		r := w.state().Rotation
		if r == nil || r.Kind != document.KindIssuer || r.Reason != document.ReasonPolicy || r.FromIssuer != first {
			t.Fatalf("past half of its life: %+v", r)
		}
		w.all["a"].audited(t, `"actor":"policy"`, "of the issuer, reason policy")
		w.all["a"].k.Reconcile(t.Context())
		if w.all["a"].k.Document().Prepared(td) != nil {
			t.Error("the authority prepares another one beside it")
		}
		// After an abort, the policy waits for its cooldown and then starts again.
		if err := w.all["a"].m.Commands.Change(t.Context(), "test", Change{What: "abort"}); err != nil {
			t.Fatal(err)
		}
		for _, later := range []time.Duration{0, 30 * time.Minute, 31 * time.Minute} {
			time.Sleep(later)
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			if (w.state().Rotation != nil) != (later == 31*time.Minute) {
				t.Errorf("after another %s: %+v", later, w.state().Rotation)
			}
		}
		w.runUntil("a", "")
		if got := w.issues(w.all["a"]); got == first {
			t.Error("the old issuer signs")
		}
		w.checkKeyStore()

		// A root has no maximum age by default.
		w.age = 40 * time.Hour
		w.acknowledge("a", "b")
		if w.makeLeader("a").m.reconcile(t.Context(), time.Now()); w.state().Rotation != nil {
			t.Fatal("a root is rotated, and no admin wrote a policy")
		}
		w.start("a", w.store)
		w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		if r := w.state().Rotation; r == nil || r.Kind != document.KindRoot || r.Reason != document.ReasonPolicy {
			t.Fatalf("with a policy: %+v", r)
		}
		w.runUntil("a", "")
		if s := w.state(); len(s.Past) != 3 || len(s.Authorities) != 2 {
			t.Errorf("past %+v", s.Past)
		}
		w.checkKeyStore()
	})
}

// Issuance continues past an issuer's expiry, even if gates do not pass or the rotation is paused.
func TestExpiringIssuerIsAlwaysReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		kind document.AuthorityKind
		hold func(w *replicaSet, a *server)
		want func(w *replicaSet, r *document.Rotation, signs string) bool
	}{
		"gates": {document.KindIssuer, func(w *replicaSet, a *server) { w.all["b"].stalled = true }, func(w *replicaSet, r *document.Rotation, signs string) bool {
			return signs == r.ToIssuer && r.FromIssuer != signs // through the policy's override
		}},
		"pause": {document.KindIssuer, func(w *replicaSet, a *server) {
			if err := a.m.Commands.Change(w.t.Context(), "test", Change{What: "pause"}); err != nil {
				w.t.Fatal(err)
			}
		}, func(w *replicaSet, r *document.Rotation, signs string) bool {
			return signs == r.FromIssuer
		}},
		"root": {document.KindRoot, func(w *replicaSet, a *server) { w.all["b"].stalled = true }, func(w *replicaSet, r *document.Rotation, signs string) bool {
			return w.state().Authorities.Get(document.KindIssuer, signs).RootID() == r.FromRoot && r.FromIssuer == signs && r.Phase == document.PhaseDistribute
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				w := newReplicaSet(t, "a b", func(c *authority.Config) { c.IssuerTTL = 10 * time.Hour })
				a := w.makeLeader("a")
				first := w.issues(a)
				if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: c.kind, Reason: document.ReasonRequested}); err != nil {
					t.Fatal(err)
				}
				w.runUntil("a", document.PhaseDistribute)
				c.hold(w, a)
				for range 12 * 60 { // minutes; two hours beyond the issuer's lifetime
					w.makeLeader("a").m.reconcile(t.Context(), time.Now())
					a.k.Reconcile(t.Context())
					w.acknowledge("a", "b")
					w.issues(a)
					time.Sleep(time.Minute)
				}
				if signs := w.issues(a); signs == first || !c.want(w, w.state().Rotation, signs) {
					t.Errorf("issuer %s signs; it was %s, and the rotation is %+v", signs, first, w.state().Rotation)
				}
				// The rotation can still finish.
				w.all["b"].stalled = false
				if name == "pause" {
					if err := a.m.Commands.Change(t.Context(), "test", Change{What: "resume"}); err != nil {
						t.Fatal(err)
					}
				}
				w.runUntil("a", "")
				if got := w.issues(a); w.state().Authorities.Get(document.KindIssuer, got) == nil {
					t.Errorf("issuer %s signs", got)
				}
			})
		})
	}
}

// A failing key store is reported once and retried with backoff, and another server can then finish the rotation.
func TestKeyStoreFailureIsReportedAndRetried(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		w.keys.fail(fmt.Errorf("the token is gone"))
		tries := 0
		for range 600 {
			before := a.m.stepper.successorRetry.wait
			a.m.reconcile(t.Context(), time.Now())
			if a.m.stepper.successorRetry.wait != before {
				tries++
			}
			time.Sleep(time.Second)
			if !a.k.Election.TakeLease(t.Context()) {
				break // it gave up the lease
			}
		}
		if got := a.m.Status().Failure; !strings.Contains(got, "the token is gone") || w.phase() != document.PhasePrepare {
			t.Errorf("trouble %q in %s", got, w.phase())
		}
		if n := strings.Count(a.log.String(), "rotation step failed"); n != 1 || tries > 12 {
			t.Errorf("%d lines, %d tries:\n%s", n, tries, a.log)
		}
		w.keys.fail(nil)
		time.Sleep(maxRetry)
		w.runUntil("b", "")
		w.checkKeyStore()
	})
}

// With a parent CA, Start and Plan fail with an error that names the remedy, and change nothing.
func TestUnsupportedRotationsNameTheRemedy(t *testing.T) {
	made := must(ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID, Log: must(newLog(t))}))
	w := newReplicaSet(t, "a", func(c *authority.Config) {
		c.Roots = append(c.Roots, made.Root)
		c.Parented = true
	})
	a := w.makeLeader("a")
	for kind, want := range map[document.AuthorityKind]string{document.KindRoot: "`--new-root FILE`", "key": `"root" or "issuer"`} {
		if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: kind, Reason: document.ReasonRequested}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", kind, err)
		}
		if _, err := a.m.Planner.Plan(planner.Request{Kind: kind, Reason: document.ReasonRequested}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("plan %s: %v", kind, err)
		}
	}
	if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonPolicy}); err == nil {
		t.Error("somebody starts what only a policy does")
	}
	if a.m.reconcile(t.Context(), time.Now()); a.m.Status().Rotation != nil || a.m.Status().Failure != "" || bytes.Contains(a.log.Bytes(), []byte("rotation")) {
		t.Errorf("%s", a.log)
	}
}
