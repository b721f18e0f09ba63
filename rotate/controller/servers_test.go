package controller

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/planner"
)

// runningServer is a server whose rotation components run in the background. It has no consumers.
type runningServer struct {
	*server
	statusRecords *statusrecord.Store
	stop          func()
}

// run starts a runningServer.
func (w *replicaSet) run(name string) *runningServer {
	w.t.Helper()
	s := w.start(name, w.store)
	b := s.replica.StatusRecords
	s.m.config.StatusRecords = statusRecords{store: b, all: func() []statusrecord.Record {
		if r := s.k.Document().Rotating(td); r != nil && w.held != nil && w.held(r.Phase) {
			return nil
		}
		return b.All()
	}}
	r := revocation.New(revocation.Config{
		Domain: td, Authority: s.k, StatusRecords: b, Logger: s.m.config.Logger, Publish: func(*revocation.Lists) {},
		Acknowledge: func(ctx context.Context, doc *document.Document) error {
			b.Own(func(n *statusrecord.Record) {
				n.Acknowledged = doc.Version
				n.Evidence = statusrecord.Evidence{Goal: doc.Domains[td.String()].Succession().Goal()}
			})
			return nil
		},
	})
	s.replica.Run(r.Run, s.m.Run)
	return &runningServer{s, b, s.replica.Stop}
}

// failOver restarts the leader, once there is one.
func (w *replicaSet) failOver(all map[string]*runningServer) {
	w.t.Helper()
	for range 600 {
		for name, s := range all {
			if s.k.IsLeader() {
				s.stop()
				all[name] = w.run(name)
				return
			}
		}
		time.Sleep(time.Second)
	}
	w.t.Fatal("there is no leader")
}

// TestServersRotateByThemselves runs two servers through a root rotation that loses its leader in every phase, and then
// through an issuer rotation started by policy.
func TestServersRotateByThemselves(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", func(c *authority.Config) {
			c.Profiles = []*ca.Profile{must(ca.NewProfile("workload", ca.ProfileConfig{KeyTypes: []string{"p256"}, MaxTTL: "5m", DefaultTTL: "5m"}))}
			c.IssuerTTL = 3 * time.Hour
		})
		w.leaf = 5 * time.Minute
		var released sync.Map // of phases
		w.held = func(phase document.Phase) bool {
			_, ok := released.Load(phase)
			return !ok
		}
		all := map[string]*runningServer{}
		for _, name := range []string{"a", "b"} {
			all[name] = w.run(name)
		}
		time.Sleep(time.Minute)
		first := w.issues(all["a"].server)

		// Each phase is held until its leader is lost: prepare by the key store, the others by missing status records.
		w.keys.fail(errors.New("the key store is down"))
		if err := all["a"].m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		for _, phase := range []document.Phase{"prepare", "distribute", "activate", "reissue", "retire"} {
			time.Sleep(time.Minute)
			if got := w.phase(); got != phase {
				t.Fatalf("the phase is %q, want %q", got, phase)
			}
			w.failOver(all)
			released.Store(phase, true)
			w.keys.fail(nil)
			for ; w.phase() == phase; time.Sleep(5 * time.Second) {
				if time.Since(begun) > time.Hour {
					t.Fatalf("after an hour it is in %s: %+v\n%s", phase, all["a"].m.Status().Gates, all["a"].log)
				}
				for _, s := range all {
					w.issues(s.server)
				}
			}
		}
		synctest.Wait() // for the leader to finish the last step
		if s := w.state(); len(s.Past) != 1 || s.Past[0].Outcome != document.OutcomeDone || s.Authorities.Get(document.KindIssuer, first) != nil || s.Generation != 3 {
			t.Errorf("%+v, generation %d", s.Past, s.Generation)
		}
		w.checkKeyStore()

		second := w.issues(all["a"].server)
		for begun := time.Now(); len(w.state().Past) < 2; time.Sleep(time.Minute) {
			if time.Since(begun) > 4*time.Hour {
				t.Fatalf("the issuer was not rotated: %+v\n%s", w.state().Rotation, all["a"].log)
			}
			for _, s := range all {
				w.issues(s.server)
			}
		}
		if p := w.state().Past[0]; p.Reason != document.ReasonPolicy || p.Kind != document.KindIssuer || p.FromIssuer != second || w.issues(all["b"].server) == second || len(p.Overrides) > 0 {
			t.Errorf("%+v", p)
		}
		for _, s := range all {
			s.stop()
		}
	})
}

// With 20 s issuers, as in tests and demos, there is always an issuer that signs, and a root rotation finishes between
// the issuer rotations.
func TestShortIssuerLifetimes(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", func(c *authority.Config) {
			c.Profiles = []*ca.Profile{must(ca.NewProfile("workload", ca.ProfileConfig{KeyTypes: []string{"p256"}, MaxTTL: "10s", DefaultTTL: "10s"}))}
			c.IssuerTTL = 20 * time.Second
			c.RootTTL = time.Hour
		})
		w.leaf = 10 * time.Second
		a := w.run("a")
		b := w.run("b")
		asked := false
		for second := range 300 {
			time.Sleep(time.Second)
			w.issues(a.server)
			w.issues(b.server)
			if second < 60 || asked {
				continue
			}
			err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested})
			if asked = err == nil; err != nil && !strings.Contains(err.Error(), "is in progress") {
				t.Fatal(err)
			}
		}
		b.stop()
		a.stop()
		roots := 0
		issuers := 0
		for _, p := range w.state().Past {
			switch {
			case p.Outcome != document.OutcomeDone:
				t.Errorf("%+v", p)
			case p.Kind == document.KindRoot:
				roots++
			default:
				issuers++
			}
		}
		if n := strings.Count(a.log.String(), "kind=issuer outcome=done"); roots > 1 || issuers == 0 || n < 5 || strings.Count(a.log.String(), "kind=root outcome=done") != 1 {
			t.Errorf("%d issuers were rotated, and %d roots of the last %d:\n%s", n, roots, len(w.state().Past), a.log)
		}
		for _, s := range []*runningServer{a, b} {
			if strings.Contains(s.log.String(), "level=ERROR") {
				t.Errorf("errors at %s:\n%s", s.name, s.log)
			}
		}
	})
}

// A plan reflects the current state, and changes nothing.
func TestPlan(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		w.acknowledge("a", "b")
		a.m.config.Floor = 10 * time.Minute
		a.m.config.Profile = must(ca.NewProfile("workload", ca.ProfileConfig{KeyTypes: []string{"p256"}, DefaultTTL: "20m"}))
		a.m.config.Distributor = components{ignoringCRLs: []string{"envoy 7", "spiffe-helper", "c", "d", "e", "f"}}
		n := w.records["b"]
		n.Seen = time.Now().Add(-time.Hour)
		n.Evidence.Behind = []statusrecord.Behind{{Consumer: 1, Until: time.Now().Add(40 * time.Minute)}}
		w.records["b"] = n
		version := a.k.Document().Version
		root, err := a.m.Planner.Plan(planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested})
		if err != nil {
			t.Fatal(err)
		}
		issuer, err := a.m.Planner.Plan(planner.Request{Kind: document.KindIssuer, Reason: document.ReasonRequested})
		if err != nil {
			t.Fatal(err)
		}
		phases := func(p planner.Plan) (out []document.Phase) {
			for _, x := range p.Phases {
				out = append(out, x.Phase)
				if x.Does == "" || len(x.WaitsFor) == 0 || (x.Least > x.Most && x.Most > 0) {
					t.Errorf("%+v", x)
				}
			}
			return out
		}
		if got := phases(root); !slices.Equal(got, []document.Phase{"prepare", "distribute", "activate", "reissue", "retire"}) || root.FromRoot == "" || root.FromIssuer == "" {
			t.Errorf("root: %q, %+v", got, root)
		}
		if got := phases(issuer); !slices.Equal(got, []document.Phase{"prepare", "distribute", "activate", "reissue"}) || issuer.FromRoot != "" || issuer.FromIssuer == "" {
			t.Errorf("issuer: %q, %+v", got, issuer)
		}
		if d, r := root.Phases[1], root.Phases[3]; d.Least != 10*time.Minute || d.Most != 40*time.Minute || r.Least != 10*time.Minute || r.Most != 40*time.Minute {
			t.Errorf("with certificates that count for 40 minutes: %s to %s, %s to %s", d.Least, d.Most, r.Least, r.Most)
		}
		notes := strings.Join(root.Notes, "\n")
		stolen := must(a.m.Planner.Plan(planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}))
		if !strings.Contains(strings.Join(stolen.Notes, "\n"), "is removed: envoy 7; spiffe-helper; c; d; e; and others") {
			t.Errorf("the plan for a stolen key does not name who ignores CRLs: %q", stolen.Notes)
		}
		for _, want := range []string{"replica b last reported at", "it cannot be undone"} {
			if !strings.Contains(notes, want) {
				t.Errorf("the notes lack %q:\n%s", want, notes)
			}
		}
		if want := "after distribute begins and before retire"; !strings.Contains(notes, want) {
			t.Errorf("the notes lack %q:\n%s", want, notes)
		}
		for _, d := range []planner.PlannedPhase{root.Phases[1], issuer.Phases[1]} {
			if got := strings.Join(d.WaitsFor, "\n"); !strings.HasSuffix(got, "have had 10 min (rotation.readers)") || d.Least != 10*time.Minute {
				t.Errorf("distribute waits at least %s, for %s", d.Least, got)
			}
		}
		if a.k.Document().Version != version || a.m.Status().Rotation != nil {
			t.Error("a plan changed something")
		}
		if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil {
			t.Fatal(err)
		}
		if p, err := a.m.Planner.Plan(planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err != nil || !strings.Contains(p.Notes[0], "is in progress") {
			t.Errorf("during another: %+v, %v", p.Notes, err)
		}
		want := "# HELP chancery_ca_rotation_phase 1 for the current phase of the rotation; absent if none is in progress.\n# TYPE chancery_ca_rotation_phase gauge\n" +
			"chancery_ca_rotation_phase{kind=\"root\",phase=\"prepare\",reason=\"asked\"} 1\n"
		if err := testutil.GatherAndCompare(a.reg, strings.NewReader(want), "chancery_ca_rotation_phase"); err != nil {
			t.Error(err)
		}
		if problems, err := testutil.GatherAndLint(a.reg); err != nil || len(problems) > 0 {
			t.Errorf("%+v, %v", problems, err)
		}
	})
}
