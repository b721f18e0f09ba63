package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// While a downstream server has an unexpired issuer under the root, distribute and reissue each wait unless an admin
// overrides them. An issuer rotation does not wait.
func TestDownstreamIssuersBlockRootRotation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a", nil)
		a := w.makeLeader("a")
		root := must(a.k.Document().Active(td, document.KindRoot)).ID
		begun := time.Now()
		end := time.Now().Add(30 * time.Hour)
		if err := a.k.Change(t.Context(), func(next *document.Document) error {
			next.State(td).DownstreamIssuers = []document.DownstreamIssuers{{To: "spiffe://cluster.local/ns/chancery/sa/east", Root: root, Until: end}, {To: "x", Root: root, Until: begun}}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		plan := must(a.m.Planner.Plan(planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}))
		if notes := strings.Join(plan.Notes, "\n"); !strings.Contains(notes, "downstream server spiffe://cluster.local/ns/chancery/sa/east has an issuer") || strings.Contains(notes, "server x") {
			t.Errorf("the plan says %s", notes)
		}
		w.begin(t, "a", document.KindIssuer)
		w.runUntil("a", "")
		w.begin(t, "a", document.KindRoot)
		w.runUntil("a", document.PhaseDistribute)
		for range 10 {
			w.acknowledge("a")
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			time.Sleep(time.Minute)
		}
		gates := a.m.Status().Gates
		last := gates[len(gates)-1]
		if w.phase() != document.PhaseDistribute || !allPassedExcept(gates, phases.GateIssuers) || last.Passed || len(last.Waiting) != 1 || !strings.Contains(last.Waiting[0], "east") {
			t.Fatalf("phase %s with gates %+v", w.phase(), gates)
		}
		if err := a.m.Commands.Change(t.Context(), "uid 0", Change{What: "override", Gate: phases.GateIssuers, Because: "it has both roots"}); err != nil {
			t.Fatal(err)
		}
		w.runUntil("a", document.PhaseReissue)
		time.Sleep(time.Until(end) - time.Hour)
		w.runUntil("a", document.PhaseRetire)
		if took := time.Since(begun); took < 30*time.Hour {
			t.Errorf("the root left after %s, before the issuer below had ended", took)
		}
	})
}

func (w *replicaSet) begin(t *testing.T, name string, kind document.AuthorityKind) {
	t.Helper()
	if err := w.makeLeader(name).m.Starter.Start(t.Context(), "uid 0", planner.Request{Kind: kind, Reason: document.ReasonRequested}); err != nil {
		t.Fatal(err)
	}
}
