package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

var newTD = must(trust.ParseDomain("new.example"))

func migrationRequest(share int, namespaces ...string) planner.Request {
	return planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Migrate: &phases.Target{Domain: newTD, Share: share, Namespaces: namespaces}}
}

// TestMigration migrates two servers to a new trust domain and back, and checks the document, the audit log, the status
// and the remaining keys.
func TestMigration(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		b := w.all["b"]
		w.acknowledge("a", "b")
		p, err := b.m.Planner.Plan(migrationRequest(0))
		if err != nil || len(p.Phases) != 6 || p.Phases[2].Phase != document.PhaseIssue || !strings.Contains(fmt.Sprint(p.Notes), "spiffe://new.example/") ||
			!strings.Contains(fmt.Sprint(p.Notes), "include_federated_domains") {
			t.Fatalf("%v: %+v", err, p)
		}
		if err := b.m.Starter.Start(t.Context(), "uid 0", migrationRequest(0, "a")); err != nil {
			t.Fatal(err)
		}
		b.audited(t, `"actor":"uid 0"`, "trust migrate start: migration", "from cluster.local to new.example, issuing to identities of the namespace a")
		w.runUntil("a", document.PhaseIssue)
		w.checkKeyStore()
		s := w.state()
		bundle := must(a.k.Document().Bundle(td))
		if s.Generation != 2 || bundle.Domain() != td || len(bundle.Roots()) != 1 || len(bundle.MigrationBundles()) != 1 || bundle.MigrationBundles()[0].Domain() != newTD || len(bundle.MigrationBundles()[0].Roots()) != 1 {
			t.Fatalf("generation %d: %v with kin %v", s.Generation, bundle.Domain(), bundle.MigrationBundles())
		}
		w.behind = []statusrecord.Behind{{Consumer: 7, Until: time.Now().Add(300 * time.Minute)}}
		for range 3 {
			a.m.reconcile(t.Context(), time.Now())
			w.acknowledge("a", "b")
			time.Sleep(time.Hour)
		}
		st := b.m.Status()
		if w.phase() != document.PhaseIssue || len(st.Former) != 1 || st.Former[0].Kind != "presents" || st.Former[0].Count != 1 {
			t.Fatalf("phase %s: %+v", w.phase(), st.Former)
		}
		w.behind = nil
		if err := b.m.Commands.Change(t.Context(), "uid 0", Change{What: "issue", Share: new(phases.All)}); err != nil {
			t.Fatal(err)
		}
		b.audited(t, `"actor":"uid 0"`, "trust migrate issue: migration", "issuing to all identities")
		w.runUntil("a", document.PhaseReissue)
		if w.state().CurrentDomain(td) != td {
			t.Error("the CA has its new name before the old root is gone")
		}
		w.runUntil("a", "")
		w.checkKeyStore()
		s = w.state()
		if s.CurrentDomain(td) != newTD || fmt.Sprint(s.Former) != "[cluster.local]" || s.Past[0].Outcome != document.OutcomeDone || len(s.Authorities) != 2 || b.m.Status().Domain != newTD {
			t.Fatalf("%s, formerly %v: %+v", s.CurrentDomain(td), s.Former, s.Past)
		}

		// Back, with a rollback on the way.
		home := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Migrate: &phases.Target{Domain: td, Share: phases.All}}
		for _, outcome := range []string{document.OutcomeRolledBack, document.OutcomeDone} {
			if err := a.m.Starter.Start(t.Context(), "uid 0", home); err != nil {
				t.Fatal(err)
			}
			if outcome == document.OutcomeRolledBack {
				w.runUntil("a", document.PhaseReissue)
				if err := a.m.Commands.Change(t.Context(), "uid 0", Change{What: "rollback"}); err != nil {
					t.Fatal(err)
				}
			}
			w.runUntil("a", "")
			if got := w.state().Past[0].Outcome; got != outcome {
				t.Fatalf("it ended as %s, not %s", got, outcome)
			}
			if outcome == document.OutcomeRolledBack && w.state().CurrentDomain(td) != newTD {
				t.Errorf("after a rollback the CA is %s", w.state().CurrentDomain(td))
			}
		}
		w.checkKeyStore()
		if s := w.state(); s.CurrentDomain(td) != td || fmt.Sprint(s.Former) != "[new.example]" || len(s.Authorities) != 2 {
			t.Errorf("%s, formerly %v", s.CurrentDomain(td), s.Former)
		}
	})
}

// A migration is refused, and does not start, unless every replica supports it and the server's config allows it.
func TestD24MigrationNeedsAllServers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		refused := func(want string) {
			t.Helper()
			if err := a.m.Starter.Start(t.Context(), "uid 0", migrationRequest(0)); err == nil ||
				!strings.Contains(err.Error(), want) {
				t.Errorf("start: %v; want %q", err, want)
			}
			if _, err := a.m.Planner.Plan(migrationRequest(0)); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("plan: %v; want %q", err, want)
			}
			if w.phase() != "" {
				t.Error("it was begun")
			}
		}
		w.acknowledge("a", "b")
		a.m.config.Server = components{hasAliases: true}
		refused("new.example is an alias")
		a.m.config.Server = nil
		if err := a.k.Change(t.Context(), func(d *document.Document) error {
			d.Federated = map[string]*document.FederatedDomain{newTD.String(): {Bundle: []byte("{}"), Since: time.Now(), Actor: "test"}}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		refused("federated")
		to := migrationRequest(0)
		to.Migrate.Domain = must(trust.ParseDomain("third.example"))
		p, err := a.m.Planner.Plan(to)
		if err != nil || !slices.ContainsFunc(p.Notes, func(n string) bool { return strings.HasPrefix(n, "new.example federates: ") }) {
			t.Errorf("%v: %q", err, p.Notes)
		}
	})
}
