package controller

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/planner"
)

// newDefaultWorld is a new installation whose config has no rotation.crossSign.
func newDefaultWorld(t *testing.T) crossSigningReplicas {
	w := newCrossSigningReplicas(t, func(c *authority.Config) { c.CrossSign = nil })
	must(0, w.a.k.Change(t.Context(), func(d *document.Document) error {
		d.CrossSigns = true
		return nil
	}))
	return w
}

func (w crossSigningReplicas) reportProgram(verifier string) {
	w.programs = []statusrecord.VerifierCount{{Count: 1}, {Verifier: verifier, Count: 1, Names: []string{"ledger"}}}
	w.acknowledge(w.names()...)
}

// expectHeld checks that the rotation stays in a phase for a time, and what its gates say then.
func (w crossSigningReplicas) expectHeld(phase document.Phase, d time.Duration, words ...string) {
	w.t.Helper()
	for range 10 {
		time.Sleep(d / 10)
		w.acknowledge(w.names()...)
		w.makeLeader("a").m.reconcile(w.t.Context(), time.Now())
	}
	if w.phase() != phase {
		w.t.Fatalf("the phase is %q, want %q", w.phase(), phase)
	}
	expectText(w.t, fmt.Sprint(w.a.m.Status().Gates), words...)
}

func (w crossSigningReplicas) expectNoHarm() {
	w.t.Helper()
	if harm, _ := w.a.m.Planner.CrossAdvice.CrossHarm(); harm != "" {
		w.t.Error("the cross-certificate", harm)
	}
}

func TestInvariant14OnlyAResumeServesTheCrossCertificate(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newDefaultWorld(t)
		w.reportProgram("java-spiffe")
		first := w.root()
		expectText(t, w.plan(plannedRoot), "cross-certificate resume", "java-spiffe rejects", "ledger")
		w.rotate(plannedRoot, "")
		w.expectCross("by default", nil)
		w.expectNoHarm()

		must(0, w.change("resume-cross-certificate"))
		w.rotate(planner.Request{Kind: document.KindIssuer, Reason: document.ReasonNow}, "") // which Java must not hold
		w.expectCross("resumed", first)
		w.rotate(plannedRoot, "")
		w.expectCross("the choice was for one certificate", nil)
	})
}

func TestAResumeInDistributeIsForTheNewRoot(t *testing.T) {
	for _, newReplicaSet := range []func(*testing.T) crossSigningReplicas{
		newDefaultWorld, func(t *testing.T) crossSigningReplicas { return newCrossSigningReplicas(t) },
	} {
		bubble(t, func(t *testing.T) {
			w := newReplicaSet(t)
			w.rotate(plannedRoot, "")
			must(0, w.change("stop-cross-certificate"))
			time.Sleep(time.Minute)
			second := w.root()
			w.rotate(plannedRoot, document.PhaseDistribute)
			must(0, w.change("stop-cross-certificate"))
			must(0, w.change("resume-cross-certificate"))
			w.expectCross("under the old root", nil)
			w.runUntil("a", "")
			w.expectCross("under the new root", second)
		})
	}
}

func TestAStopReachesTheSVIDsUnderTheLeavingRoot(t *testing.T) {
	for _, phase := range []document.Phase{document.PhaseDistribute, document.PhaseReissue} {
		bubble(t, func(t *testing.T) {
			w := newDefaultWorld(t)
			w.reportProgram("grpc-java")
			w.rotate(plannedRoot, "")
			must(0, w.change("resume-cross-certificate"))
			time.Sleep(2 * time.Hour)
			w.rotate(planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}, phase)
			if _, seen := w.a.m.Planner.CrossAdvice.CrossHarm(); !seen {
				t.Errorf("%s: no finding", phase)
			}
			must(0, w.change("stop-cross-certificate"))
			w.expectNoHarm()
			withCross := w.state().Rotation.FromIssuer + "02" // see pki.ChainID
			expectText(t, fmt.Sprint(w.state().Hurried()), withCross)
			must(0, w.change("resume-cross-certificate"))
			if w.state().CrossSigned[0].Stopped {
				t.Errorf("%s: the resume does not undo the stop", phase)
			}
		})
	}
}

func TestACertificateThatWasNeverServedDelaysNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newDefaultWorld(t)
		w.rotate(plannedRoot, "")
		must(0, w.change("stop-cross-certificate"))
		w.a.m.config.RootMaxAge = 10 * time.Hour
		time.Sleep(11 * time.Hour)
		w.reportStale("billing")
		if w.a.m.Planner.Hierarchy.ReportForParent().NeedsCross {
			t.Error("a cluster would delay its parent")
		}
		w.makeLeader("a").m.reconcile(t.Context(), time.Now())
		if _, ending, _ := w.a.m.Planner.CrossAdvice.CrossProblems(); w.phase() == "" || ending != "" {
			t.Errorf("the phase is %q, and the finding %q", w.phase(), ending)
		}
	})
}

func TestDeclaredJavaHoldsTheGateUntilAStop(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		w.rotate(plannedRoot, "")
		w.reportProgram("java-spiffe")
		expectText(t, w.plan(plannedRoot), "gate verifiers would wait", "ledger")
		w.rotate(plannedRoot, document.PhaseDistribute)
		w.expectHeld(document.PhaseDistribute, 5*time.Hour, "java-spiffe rejects", "ledger", "cross-certificate stop")
		must(0, w.change("stop-cross-certificate"))
		w.expectCross("under the old root", nil)
		w.expectNoHarm()
		w.runUntil("a", "")
		w.expectCross("under the new root", nil)
	})
}

func TestLateJavaKeepsTheOldRootUntilSVIDsAreReplaced(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		w.rotate(plannedRoot, document.PhaseReissue)
		w.reportProgram("java-spiffe")
		w.expectHeld(document.PhaseReissue, 5*time.Hour, "cross-certificate stop")
		must(0, w.change("stop-cross-certificate"))
		w.expectHeld(document.PhaseReissue, 50*time.Second, "is stopped, and agents have until")
		w.runUntil("a", "")
	})
}

func TestGuessedJavaOnlyWarns(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		w.reportProgram("grpc-java")
		expectText(t, w.plan(plannedRoot), "probably java-spiffe", "ledger", "remove the key")
		must(0, w.a.m.Starter.Start(t.Context(), "admin", plannedRoot))
		for _, phase := range []document.Phase{document.PhaseDistribute, ""} {
			w.runUntil("a", phase)
			harm, seen := w.a.m.Planner.CrossAdvice.CrossHarm()
			expectText(t, harm, "ledger", "cross-certificate stop")
			if !seen {
				t.Errorf("no finding in the phase %q", phase)
			}
		}
	})
}

func TestAccessTimesOnlyWarn(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		reportUnread := func() {
			w.reportStale()
			n := w.records["c"]
			n.Evidence.SetUnread(statusrecord.Tally{Count: 1, Names: []string{"billing"}})
			w.records["c"] = n
		}
		w.rotate(plannedRoot, "")
		reportUnread()
		expectText(t, w.a.m.Planner.Dependents.UnreadRoots(), "billing")
		expectText(t, w.plan(plannedRoot), "Not seen to open the current roots: billing")

		doc := w.a.k.Document().Clone()
		for subject, known := range map[string]bool{syncwire.UnreadSubject: false, "some programs": true} {
			report := &document.Report{Findings: []document.ReportedFinding{{ID: "program.stale-roots", Subject: subject}}}
			doc.Of(td).Downstream = []document.DownstreamServer{{Cluster: "east", Until: time.Now().Add(time.Hour), Report: report}}
			expectText(t, w.a.m.Planner.Dependents.Describe(doc, time.Now()), "programs in cluster east")
			if waits := w.a.m.Planner.Dependents.AwaitsDependents(doc, time.Now()); waits != known {
				t.Errorf("rootMaxAge waits for %s of a cluster: %t", subject, waits)
			}
		}

		w.rotate(plannedRoot, "")
		w.rotate(stolenIssuer, "")
		reportUnread()
		_, _, exposed := w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, exposed, "accepts the thief", "billing")
	})
}
