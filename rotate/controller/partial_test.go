package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// expectRoots checks under which root each server signs for the namespaces canary and shop, and for the servers.
func (w *replicaSet) expectRoots(canary, shop, servers string) {
	w.t.Helper()
	for _, s := range w.all {
		s.k.Refresh(w.t.Context())
		for id, want := range map[trust.ID]string{
			must(trust.WorkloadID(td, "canary", "a")): canary, must(trust.WorkloadID(td, "shop", "a")): shop,
			trust.SystemID(td, "server"): servers,
		} {
			i, as, err := s.k.Signing.IssuerFor(id)
			if err != nil || as != id || time.Now().After(i.NotAfter()) {
				w.t.Fatalf("%s, %s: %v", s.name, id, err)
			}
			if got := w.state().Authorities.Get(document.KindIssuer, i.SKI()).RootID(); got != want {
				w.t.Errorf("%s signs %s under root %s, want %s", s.name, id, got, want)
			}
		}
	}
}

func startPartial(t *testing.T) (w *replicaSet, old, next string) {
	w = newReplicaSet(t, "a b", nil)
	q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Partial: &document.Portion{Namespaces: []string{"canary"}}}
	w.acknowledge("a", "b")
	if p, err := w.all["b"].m.Planner.Plan(q); err != nil || p.Phases[2].Phase != document.PhaseIssue {
		t.Fatalf("%v: %+v", err, p)
	}
	if err := w.all["b"].m.Starter.Start(t.Context(), "uid 0", q); err != nil {
		t.Fatal(err)
	}
	w.runUntil("a", document.PhaseIssue)
	r := w.state().Rotation
	w.expectRoots(r.ToRoot, r.FromRoot, r.FromRoot)
	return w, r.FromRoot, r.ToRoot
}

func TestPartialRotationOutlastsItsIssuersAndRestarts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w, old, next := startPartial(t)
		w.all["b"].audited(t, "rotate start", "issuing to identities of the namespace canary")
		for range 25 { // two and a half lifetimes of an issuer
			time.Sleep(10 * time.Hour)
			a := w.makeLeader("a")
			a.k.Reconcile(t.Context())
			a.m.reconcile(t.Context(), time.Now())
			w.acknowledge("a", "b")
			w.expectRoots(next, old, old)
		}
		b := w.start("b", w.store)
		w.expectRoots(next, old, old)
		if err := b.m.Commands.Change(t.Context(), "uid 0", Change{What: "issue", Share: new(99), Namespaces: []string{"shop"}}); err != nil {
			t.Fatal(err)
		}
		w.expectRoots(next, next, old)
		if err := b.m.Commands.Change(t.Context(), "uid 0", Change{What: "issue", Share: new(phases.All)}); err != nil {
			t.Fatal(err)
		}
		w.runUntil("a", "")
		w.expectRoots(next, next, next)
		if w.state().Past[0].Outcome != document.OutcomeDone {
			t.Errorf("afterwards: %+v", w.state().Past)
		}
	})
}

func TestPartialRotationIsRolledBack(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w, old, next := startPartial(t)
		change := func(what string) error { return w.all["a"].m.Commands.Change(t.Context(), "uid 0", Change{What: what}) }
		if err := change("abort"); err == nil {
			t.Error("a successor that has signed was dropped")
		}
		if err := change("rollback"); err != nil {
			t.Fatal(err)
		}
		w.expectRoots(old, old, old)
		if err := change("rollback"); !strings.Contains(fmt.Sprint(err), "would move all") || w.state().Authorities.Get(document.KindRoot, next) == nil {
			t.Errorf("a second rollback: %v; authorities %+v", err, w.state().Authorities)
		}
		w.runUntil("a", "")
		w.checkKeyStore()
		if s := w.state(); s.Authorities.Get(document.KindRoot, next) != nil || s.Past[0].Outcome != document.OutcomeRolledBack {
			t.Errorf("%+v", s.Past)
		}
	})
}

func TestCompromisePreemptsAPartialRotation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w, old, next := startPartial(t)
		q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised, Partial: &document.Portion{Share: 5}}
		if err := w.all["a"].m.Starter.Start(t.Context(), "uid 0", q); err == nil {
			t.Fatal("a compromised root keeps a share")
		}
		q.Partial = nil
		if err := w.all["a"].m.Starter.Start(t.Context(), "uid 0", q); err != nil {
			t.Fatal(err)
		}
		w.runUntil("a", "")
		last := w.state().Past[0].ToRoot
		w.expectRoots(last, last, last)
		if s := w.state(); s.Authorities.Get(document.KindRoot, old) != nil || s.Authorities.Get(document.KindRoot, next) != nil {
			t.Errorf("%+v", s.Authorities)
		}
	})
}
