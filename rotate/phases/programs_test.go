package phases

import (
	"crypto/x509"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// rotatingIn returns a document with a rotation in a phase.
func rotatingIn(t *testing.T, what string, phase document.Phase) *document.Document {
	s := new(model).first()
	mustDo(s.begin(what))
	advanceUntil(t, s.doc, phase, addSuccessor)
	return s.doc
}

// complete returns evidence with which every gate about servers and consumers passes.
func complete(d *document.Document) Evidence {
	e := Evidence{LeafTTL: time.Hour}
	for _, name := range serverNames {
		e.StatusRecords = append(e.StatusRecords, statusrecord.Record{
			Replica: name, Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: domain(d).Succession().Goal()},
		})
	}
	return e
}

func failingSince(d *document.Document, since time.Time) Evidence {
	e := complete(d)
	e.StatusRecords[0].Evidence.Failure = fmt.Sprint(since.Unix(), " etcd rejects web")
	return e
}

func takeStep(d *document.Document, e Evidence, now time.Time) *document.Rotation {
	d.Version++
	next, _ := Next(d, td, e, now)
	*d = *next
	return domain(d).Rotation
}

func TestWhichFailuresPause(t *testing.T) {
	later := epoch.Add(time.Minute)
	for _, c := range []struct {
		what   string
		since  time.Time
		pauses bool
	}{
		{"root", later, true}, {"issuer", later, true}, {"migrate 100", later, true},
		{"root", epoch.Add(-time.Second), false}, {"root compromised", later, false},
	} {
		d := rotatingIn(t, c.what, document.PhaseReissue)
		r := takeStep(d, failingSince(d, c.since), later)
		if paused := r != nil && r.PausedFor() == "etcd rejects web" && r.Held; paused != c.pauses {
			t.Errorf("%s, failing since %s: %+v", c.what, c.since, r)
		}
	}
}

func TestAfterAPauseForFailures(t *testing.T) {
	now := epoch.Add(time.Minute)
	paused := func(what string) *document.Document {
		d := rotatingIn(t, what, document.PhaseReissue)
		takeStep(d, failingSince(d, now), now)
		return d
	}
	if d := paused("root"); takeStep(d, complete(d), now).Paused == nil {
		t.Error("a root rotation resumed by itself")
	}
	if d := paused("issuer"); takeStep(d, complete(d), now).Paused != nil {
		t.Error("an issuer rotation stays paused without failures")
	}
	for _, ignoreLater := range []bool{false, true} {
		d := paused("root")
		mustDo(ResumeDespite(d, td, "admin", failingSince(d, now), ignoreLater, now))
		if r := domain(d).Rotation; r.Held || r.Phase != document.PhaseActivate {
			t.Errorf("the predecessor has signed, but activate is not repeated: %+v", r)
		}
		if takeStep(d, failingSince(d, now), now).Paused != nil {
			t.Error("an accepted failure paused it again")
		}
		if r := takeStep(d, failingSince(d, now.Add(time.Minute)), now.Add(time.Minute)); (r.Paused == nil) != ignoreLater {
			t.Errorf("a new failure, with --ignore-failures %v: %+v", ignoreLater, r)
		}
	}
	d := paused("root")
	mustDo(Rollback(d, td, "admin", now))
	if r := takeStep(d, failingSince(d, now), now); r.Paused != nil || r.Held {
		t.Errorf("the failure stops the rollback: %+v", r)
	} else if r.Phase != document.PhaseReissue || len((&document.DomainState{Rotation: r, Authorities: d.Of(td).Authorities}).Hurried()) == 0 {
		t.Errorf("the identities that have moved keep failing until they renew: %+v", r)
	}
}

func TestWhichRotationsKeepTheirRoot(t *testing.T) {
	for what, keeps := range map[string]bool{"root": true, "root compromised": false, "migrate 100": false} {
		d := rotatingIn(t, what, document.PhaseReissue)
		e := complete(d)
		e.UndoFor = time.Hour
		takeStep(d, e, epoch)
		_, err := Undoable(d, td, epoch.Add(59*time.Minute))
		if (err == nil) != keeps || d.KeyRefs()[td.String()+":R1"] != keeps {
			t.Errorf("%s: %v; keys %v", what, err, d.KeyRefs())
		}
		if _, err := Undoable(d, td, epoch.Add(time.Hour)); err == nil {
			t.Errorf("%s can be undone after its time", what)
		}
	}
}

func TestWhatEndsAnUndo(t *testing.T) {
	for name, end := range map[string]func(*document.Document){
		"commit": func(d *document.Document) { mustDo(Commit(d, td)) },
		"compromise": func(d *document.Document) {
			mustDo(Start(d, td, Request{
				Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "admin", ID: "2",
			}, epoch))
			if domain(d).Taints().Ever()["rootR1"] == nil {
				t.Error("a backup could bring the kept root back")
			}
		},
	} {
		d := rotatingIn(t, "root", document.PhaseReissue)
		e := complete(d)
		e.UndoFor = time.Hour
		takeStep(d, e, epoch)
		takeStep(d, complete(d), epoch)
		end(d)
		if err := Undo(d, td, "admin", "3", epoch); err == nil || d.KeyRefs()[td.String()+":R1"] {
			t.Errorf("after %s: %v; keys %v", name, err, d.KeyRefs())
		}
	}
}

func waitsFor(d *document.Document, e Evidence, now time.Time, gate string) bool {
	return slices.ContainsFunc(Gates(d, td, e, now), func(g Gate) bool { return g.Name == gate && !g.Passed })
}

func TestGateChain(t *testing.T) {
	for _, c := range []struct {
		reason       document.Reason
		force, waits bool
	}{{document.ReasonRequested, false, true}, {document.ReasonRequested, true, false}, {document.ReasonCompromised, false, false}} {
		d := new(model).first().doc
		mustDo(Start(d, td, Request{Kind: document.KindRoot, Reason: c.reason, Actor: "admin", ID: "1", Force: c.force},
			epoch.Add(-time.Minute)))
		advanceUntil(t, d, document.PhaseDistribute, addSuccessor)
		e := complete(d)
		e.Breaks = func([]*x509.Certificate) []string { return []string{"it excludes db.example.org"} }
		if waitsFor(d, e, epoch, GateChain) != c.waits {
			t.Errorf("%+v: %+v", c, Gates(d, td, e, epoch))
		}
	}
}

func TestAMigrationOutlastsItsJWTSVIDs(t *testing.T) {
	d := rotatingIn(t, "migrate 100", document.PhaseReissue)
	e := complete(d)
	e.TokenTTL = 5 * time.Minute
	if waitsFor(d, e, epoch, GateTokens) {
		t.Error("it waits without JWT keys")
	}
	domain(d).AddJWTKey(document.JWTKey{ID: "k", State: document.JWTActive})
	if !waitsFor(d, e, epoch.Add(e.TokenTTL), GateTokens) || waitsFor(d, e, epoch.Add(e.TokenTTL+clockSkew), GateTokens) {
		t.Errorf("%+v", Gates(d, td, e, epoch))
	}
}

func TestOnlyExitedProgramsBoundTheWaitForAConnectedAgent(t *testing.T) {
	for reason, bounded := range map[wait.Reason]bool{wait.OnlyExited: true, wait.Follows: false} {
		d := rotatingIn(t, "root", document.PhaseDistribute)
		e := complete(d)
		e.StatusRecords[0].Evidence.Behind = []statusrecord.Behind{{Consumer: 1, Until: epoch.Add(time.Hour), Here: true}}
		e.StatusRecords[0].Evidence.Sample = []statusrecord.Laggard{{Consumer: 1, Name: "agent", Why: "in any words", Reason: reason}}
		if g := newConsumersGate(newPhaseInput(d, td, e, epoch)).evaluate(); g.Passed || g.Until.IsZero() == bounded {
			t.Errorf("%v: %+v", reason, g)
		}
	}
}
