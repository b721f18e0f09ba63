package controller

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// linkerdCluster has Linkerd's ConfigMap, which follows the bundle, and two pods. Of these, control reads the ConfigMap.
type linkerdCluster struct {
	crossSigningReplicas
	web, published   []string
	changed, control time.Time
	err              error
}

func newLinkerdCluster(w crossSigningReplicas) *linkerdCluster {
	l := &linkerdCluster{crossSigningReplicas: w}
	for _, s := range w.all {
		s.m.config.Linkerd = l
	}
	l.restart()
	l.acknowledge(l.names()...)
	return l
}

func (l *linkerdCluster) LinkerdCluster() string { return "main" }

func (l *linkerdCluster) LinkerdHolders() ([]phases.LinkerdTrust, error) {
	var roots []string
	for _, a := range l.state().Authorities {
		if a.Kind == document.KindRoot {
			roots = append(roots, a.ID)
		}
	}
	if fmt.Sprint(roots) != fmt.Sprint(l.published) {
		l.published = roots
		l.changed = time.Now()
	}
	return []phases.LinkerdTrust{
		{Namespace: "linkerd", Name: names.LinkerdConfigMap, ConfigMap: true, Roots: roots},
		{Namespace: "linkerd", Name: "control", Roots: roots, Started: l.control, Stale: l.control.Before(l.changed)},
		{Namespace: "shop", Name: "web", Roots: l.web},
		{Namespace: "other", Name: "mesh", Roots: []string{"foreign"}},
	}, l.err
}

func (l *linkerdCluster) restart() {
	l.LinkerdHolders()
	time.Sleep(time.Minute)
	l.web = l.published
	l.control = time.Now()
	time.Sleep(time.Minute)
}

const bothPods = "linkerd/control, shop/web"

func (l *linkerdCluster) expectQuiet() {
	l.t.Helper()
	if stale, ending, compromised := l.a.m.Planner.CrossAdvice.CrossProblems(); stale+ending+compromised != "" {
		l.t.Errorf("findings: %q, %q and %q", stale, ending, compromised)
	}
}

// expectRestarts takes a rotation from distribute to its end, and checks that it waits for both pods twice.
func (l *linkerdCluster) expectRestarts() {
	l.t.Helper()
	l.expectHeld(document.PhaseDistribute, time.Hour, "pod shop/web", "pod linkerd/control")
	l.restart()
	l.runUntil("a", document.PhaseRetire)
	l.expectHeld(document.PhaseRetire, time.Hour, "pod shop/web", "pod linkerd/control")
	l.restart()
	l.runUntil("a", "")
}

func (l *linkerdCluster) foreseen(q planner.Request) string {
	return fmt.Sprint(l.a.m.Planner.Prospects.Prospect(q).Later)
}

func TestACrossCertificateSparesLinkerdTheRestarts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		l := newLinkerdCluster(newDefaultWorld(t))
		expectText(t, l.foreseen(plannedRoot), "restart twice", "cross-certificate resume")
		l.rotate(plannedRoot, document.PhaseDistribute)
		l.expectHeld(document.PhaseDistribute, time.Hour, "lacks the new root")
		must(0, l.change("resume-cross-certificate"))
		status := l.a.m.Status()
		if later := fmt.Sprint(l.a.m.Planner.Prospects.Remaining(&status).Later); strings.Contains(later, "restart") {
			t.Error("after the resume, it foresees", later)
		}
		l.runUntil("b", "")
		if p := l.state().Past[0]; p.Outcome != document.OutcomeDone || len(p.Overrides) > 0 {
			t.Fatalf("%+v", p)
		}
		l.acknowledge(l.names()...)
		l.expectQuiet()
		for _, s := range l.all {
			expectText(t, fmt.Sprint(s.m.Planner.Linkerd.RestartNotes()), "before the next root rotation", bothPods)
			err := s.m.Commands.Change(t.Context(), "admin", Change{What: "stop-cross-certificate"})
			expectText(t, fmt.Sprint(err), "--force", bothPods)
		}

		l.restart()
		if notes := l.a.m.Planner.Linkerd.RestartNotes(); notes != nil {
			t.Error(notes)
		}
		l.rotate(plannedRoot, document.PhaseDistribute) // that restart is the only one
		must(0, l.change("resume-cross-certificate"))
		if notes := l.a.m.Planner.Linkerd.RestartNotes(); notes != nil {
			t.Error("during the next rotation:", notes)
		}
		l.runUntil("a", "")
		l.restart()
		must(0, l.change("stop-cross-certificate"))
		l.expectQuiet()
	})
}

func TestTheNextRotationWaitsForPodsWithTheOldRoot(t *testing.T) {
	for _, between := range []int{0, document.MaxPast + 1} { // so many that the root rotation is forgotten
		bubble(t, func(t *testing.T) {
			l := newLinkerdCluster(newCrossSigningReplicas(t))
			first := l.root()
			l.rotate(plannedRoot, "")
			must(0, l.change("commit"))
			for range between {
				l.rotate(planner.Request{Kind: document.KindIssuer, Reason: document.ReasonNow}, "")
			}
			expectText(t, l.plan(plannedRoot), bothPods)
			expectText(t, l.foreseen(plannedRoot), bothPods)
			l.rotate(plannedRoot, document.PhaseDistribute)
			l.expectHeld(document.PhaseDistribute, time.Hour, "shop/web", "linkerd/control", "previous rotation")
			l.expectCross("while it waits", first)
			expectText(t, fmt.Sprint(l.change("stop-cross-certificate")), bothPods)
			l.restart()
			l.runUntil("a", "")
		})
	}
}

func TestAnAutomaticRotationWaitsForPodsWithTheOldRoot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		l := newLinkerdCluster(newCrossSigningReplicas(t))
		l.rotate(plannedRoot, "")
		l.a.m.config.RootMaxAge = 10 * time.Hour
		starts := func() bool {
			l.reportStale()
			l.makeLeader("a").m.reconcile(t.Context(), time.Now())
			return l.phase() != ""
		}
		time.Sleep(11 * time.Hour)
		if starts() {
			t.Fatal("it has started")
		}
		_, ending, _ := l.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, ending, "rootMaxAge waits", bothPods)
		l.restart()
		if !starts() {
			t.Error("it still waits")
		}
	})
}

func TestAForcedStopIsReportedUntilThePodsRestart(t *testing.T) {
	bubble(t, func(t *testing.T) {
		l := newLinkerdCluster(newCrossSigningReplicas(t))
		l.rotate(plannedRoot, document.PhaseReissue)
		expectText(t, fmt.Sprint(l.change("stop-cross-certificate")), bothPods)
		l.runUntil("a", "")
		l.err = errors.New("no watch")
		expectText(t, fmt.Sprint(l.change("stop-cross-certificate")), "no watch")
		must(0, l.a.m.Commands.Change(t.Context(), "admin", Change{What: "stop-cross-certificate", Force: true}))
		l.a.audited(t, "stop --force")
		l.expectCross("after a forced stop", nil)
		l.expectQuiet()
		l.err = nil
		_, ending, _ := l.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, ending, "no longer served", bothPods)
		l.restart()
		l.expectQuiet()
	})
}

func TestAFindingPrecedesTheExpiryForLinkerd(t *testing.T) {
	bubble(t, func(t *testing.T) {
		l := newLinkerdCluster(newCrossSigningReplicas(t))
		l.rotate(plannedRoot, "")
		for left, want := range map[time.Duration]string{30 * 24 * time.Hour / 2: "leaves new SVIDs", -1: "no longer"} {
			must(0, l.a.k.Change(t.Context(), func(d *document.Document) error {
				d.Of(td).CrossSigned[0].Until = time.Now().Add(left)
				return nil
			}))
			_, ending, _ := l.a.m.Planner.CrossAdvice.CrossProblems()
			expectText(t, ending, want, bothPods)
		}
	})
}

func TestOtherRotationsKeepLinkerdsRestarts(t *testing.T) {
	target := &phases.Target{Domain: must(trust.ParseDomain("mesh.example")), Share: phases.All}
	for name, q := range map[string]planner.Request{
		"compromise": {Kind: document.KindRoot, Reason: document.ReasonCompromised},
		"migration":  {Kind: document.KindRoot, Reason: document.ReasonNow, Migrate: target},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				l := newLinkerdCluster(newCrossSigningReplicas(t))
				if text := l.foreseen(q); !strings.Contains(text, "restart twice") || strings.Contains(text, "resume") {
					t.Error(text)
				}
				l.rotate(q, document.PhaseDistribute)
				expectText(t, fmt.Sprint(l.change("resume-cross-certificate")), "no cross-certificate")
				l.expectRestarts()
			})
		})
	}
	t.Run("a compromise during the rotation", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			l := newLinkerdCluster(newCrossSigningReplicas(t))
			l.rotate(plannedRoot, document.PhaseReissue)
			l.rotate(planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}, document.PhaseDistribute)
			l.expectRestarts()
		})
	})
	t.Run("a stop in distribute", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			l := newLinkerdCluster(newCrossSigningReplicas(t))
			l.rotate(plannedRoot, document.PhaseDistribute)
			must(0, l.change("stop-cross-certificate"))
			l.expectRestarts()
			l.expectQuiet()
		})
	})
}
