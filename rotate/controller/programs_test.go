package controller

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestTheOldKeyStaysForTheUndoAndNoLonger(t *testing.T) {
	for _, end := range []string{"time", "commit", "undo", "rollback"} {
		bubble(t, func(t *testing.T) {
			w := newReplicaSet(t, "a", nil)
			a := w.makeLeader("a")
			day := 24 * time.Hour
			a.m.config.UndoFor = day
			old := *must(a.k.Document().Active(td, document.KindRoot))
			must(0, a.m.Starter.Start(t.Context(), "admin", planner.Request{Kind: document.KindRoot, Reason: document.ReasonNow}))
			w.runUntil("a", "")
			time.Sleep(day - 10*time.Minute)
			w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			if u := a.m.Status().Undo; u == nil || !w.keys.refs[old.KeyRef] {
				t.Fatalf("before the day is over: %+v", u)
			}
			if end == "time" {
				time.Sleep(10 * time.Minute)
				w.makeLeader("a").m.reconcile(t.Context(), time.Now())
			} else {
				must(0, a.m.Commands.Change(t.Context(), "admin", Change{What: end}))
				time.Sleep(time.Hour) // an undo that has begun may outlast the day
			}
			w.runUntil("a", "")
			w.issues(a)
			w.checkKeyStore()
			back := end == "undo" || end == "rollback"
			if active := must(a.k.Document().Active(td, document.KindRoot)); (active.ID == old.ID) != back || w.keys.refs[old.KeyRef] != back {
				t.Errorf("%s: root %s is active, and the key store has %v", end, active.ID, w.keys.refs)
			}
			if err := a.m.Commands.Change(t.Context(), "admin", Change{What: "undo"}); err == nil || !strings.Contains(err.Error(), "no old root is kept") {
				t.Errorf("%s, then undo: %v", end, err)
			}
		})
	}
}

func TestStartRefusesWhatThePlanSaysWillBreak(t *testing.T) {
	for want, change := range map[string]func(*pkitest.Spec){
		"exclude db.example.org, so registration 1":   func(s *pkitest.Spec) { s.PermittedDNSDomains = []string{"corp.example"} },
		"exclude shop.example.org, so registration 2": func(s *pkitest.Spec) { s.ExcludedDNSDomains = []string{"shop.example.org"} },
		"sooner than a new SVID would":                func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(leafTTL / 2) },
		"":                                            func(s *pkitest.Spec) { s.PermittedDNSDomains = []string{"example.org"} },
	} {
		bubble(t, func(t *testing.T) {
			a := newReplicaSet(t, "a", nil).makeLeader("a")
			a.m.config.Names = func(f func(string, []string, string)) {
				f("registration 1", []string{"db.example.org"}, "")
				f("registration 2", nil, "Shop.example.org")
			}
			q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}
			q.NewRoot.Certificate = pkitest.New(t, "corp", nil, change).Cert
			a.m.config.FileCRLs = new(fileCRLs)
			p := must(a.m.Planner.Plan(q))
			if !slices.ContainsFunc(p.Notes, func(n string) bool { return strings.Contains(n, "crl.pem would lack") }) {
				t.Errorf("the notes omit the lost CRL: %q", p.Notes)
			}
			err := a.m.Starter.Start(t.Context(), "admin", q)
			if want == "" {
				if err != nil || len(p.Breaks) > 0 {
					t.Errorf("a root that permits the names: %v, %q", err, p.Breaks)
				}
				return
			}
			if !strings.Contains(strings.Join(p.Breaks, "\n"), want) || err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("want %q; the plan has %q, and the start says %v", want, p.Breaks, err)
			}
			q.Force = true
			must(0, a.m.Starter.Start(t.Context(), "admin", q))
			a.audited(t, "with --force")
		})
	}
}

func TestOnlyACompromiseSkipsTheWaitForConfigMaps(t *testing.T) {
	for reason, waits := range map[document.Reason]bool{document.ReasonNow: true, document.ReasonCompromised: false} {
		bubble(t, func(t *testing.T) {
			w := newReplicaSet(t, "a", nil)
			a := w.makeLeader("a")
			a.m.config.Propagation = 30 * time.Minute
			must(0, a.m.Starter.Start(t.Context(), "admin", planner.Request{Kind: document.KindRoot, Reason: reason}))
			began := time.Now()
			w.runUntil("a", document.PhaseActivate)
			if took := time.Since(began); (took >= a.m.config.Propagation) != waits {
				t.Errorf("reason %s: the new root signs after %s", reason, took)
			}
		})
	}
}
