package phases

import (
	"errors"
	"math/bits"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// advanceUntil advances a rotation to a phase, or to its end, with full evidence and without letting time pass.
func advanceUntil(t *testing.T, d *document.Document, phase document.Phase, successor func(*document.Document, Make)) {
	t.Helper()
	for range 10 {
		if r := domain(d).Rotation; r == nil || r.Phase == phase {
			return
		}
		e := Evidence{LeafTTL: 24 * time.Hour}
		for _, name := range serverNames {
			e.StatusRecords = append(e.StatusRecords, statusrecord.Record{Replica: name, Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: domain(d).Succession().Goal()}})
		}
		d.Version++
		next, actions := Next(d, td, e, epoch)
		if *d = *next; len(actions) > 0 && actions[0].Make != nil {
			successor(d, *actions[0].Make)
		}
	}
	t.Fatalf("stuck in phase %s", domain(d).Rotation.Phase)
}

func addThird(d *document.Document, _ Make) {
	s := domain(d)
	s.Authorities = append(s.Authorities, authority(document.KindRoot, "R3", "", document.StatePrepared), authority(document.KindIssuer, "I3", "R3", document.StatePrepared))
	s.Rotation.ToRoot = "R3"
	s.Rotation.ToIssuer = "I3"
	s.Generation++
}

func TestCompromisePreemptsAnything(t *testing.T) {
	for _, first := range []string{"root", "issuer", "root compromised", "migrate 100"} {
		for _, phase := range []document.Phase{"prepare", "distribute", "issue", "activate", "reissue", "retire"} {
			s := new(model).first()
			if err := s.begin(first); err != nil {
				t.Fatal(err)
			}
			if advanceUntil(t, s.doc, phase, addSuccessor); s.dom().Rotation == nil { // it has no such phase
				continue
			}
			t.Run(first+"/"+string(phase), func(t *testing.T) {
				inUse := accepts(s.doc)
				wantDomain := certified(must(s.doc.Active(td, document.KindIssuer)))
				if phase == document.PhasePrepare || phase == document.PhaseDistribute {
					inUse = 1
				}
				if err := errors.Join(Pause(s.doc, td, "admin", epoch), s.begin("root compromised")); err != nil {
					t.Fatal(err)
				}
				advanceUntil(t, s.doc, document.PhaseReissue, addThird)
				if accepts(s.doc) != inUse || len(s.dom().Hurried()) != bits.OnesCount8(inUse) {
					t.Errorf("issuers %b are in use, but %b are trusted and %v replaced", inUse, accepts(s.doc), s.dom().Hurried())
				}
				advanceUntil(t, s.doc, "", nil)
				if d := s.dom(); len(d.Authorities) != 2 || d.Authorities[0].ID != "R3" || d.Past[1].Outcome != document.OutcomePreempted || d.CurrentDomain(td).String() != wantDomain {
					t.Errorf("at the end: %+v", d)
				}
			})
		}
	}
}

func TestRetire(t *testing.T) {
	for _, start := range []string{"root", "root compromised"} {
		for phase, possible := range map[document.Phase]bool{"prepare": false, "distribute": true, "activate": true, "reissue": true, "retire": false} {
			s := new(model).first()
			if err := s.begin(start); err != nil {
				t.Fatal(err)
			}
			advanceUntil(t, s.doc, phase, addSuccessor)
			err := Retire(s.doc, td, "admin", "in use by the thief", epoch)
			if (err == nil) != (possible && start != "root") {
				t.Errorf("%s, %s: %v", start, phase, err)
			}
			if err == nil && (accepts(s.doc) != 2 || s.signer(s.doc, 0) != 1 || !slices.Equal(s.dom().Hurried(), []string{"I1"})) {
				t.Errorf("%s: %+v", phase, s.dom())
			}
		}
	}
}

func TestWaitHoldsForASilentReplica(t *testing.T) {
	s := new(model).first()
	if err := s.begin("root compromised"); err != nil {
		t.Fatal(err)
	}
	advanceUntil(t, s.doc, document.PhaseReissue, addSuccessor)
	e := Evidence{StatusRecords: []statusrecord.Record{{Replica: "a", Acknowledged: s.doc.Version, Evidence: statusrecord.Evidence{Goal: s.dom().Succession().Goal()}}}}
	if g := newWaitGate(newPhaseInput(s.doc, td, e, at(1))).evaluate(); g.Passed || g.Until.Sub(epoch) < time.Hour {
		t.Errorf("%+v", g)
	}
}

func TestPreemptionTaintsAnIssuerStoredAfterTheSuccessor(t *testing.T) {
	s := new(model).first()
	if err := s.begin("root"); err != nil {
		t.Fatal(err)
	}
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	slices.Reverse(s.dom().Authorities) // an issuer that is renewed during a rotation comes last
	if err := s.begin("root compromised"); err != nil {
		t.Fatal(err)
	}
	if r := s.dom().Rotation; r.FromRoot != "R1" || r.FromIssuer != "I1" || len(s.dom().Authorities.Tainted()) != 2 {
		t.Errorf("from root %q and issuer %q; tainted: %v", r.FromRoot, r.FromIssuer, s.dom().Authorities.Tainted())
	}
}

func TestEveryCompromiseTaintsTheJWTKeys(t *testing.T) {
	for _, second := range []string{"root compromised", "issuer compromised"} {
		for _, phase := range []document.Phase{"prepare", "distribute", "activate", "reissue", "retire"} {
			s := new(model).first()
			mustDo(s.begin("root compromised"))
			advanceUntil(t, s.doc, phase, addSuccessor)
			s.dom().AddJWTKey(document.JWTKey{ID: "between", State: document.JWTActive})
			mustDo(s.begin(second))
			if keys := s.dom().JWTKeys.Published(); len(keys) > 0 {
				t.Errorf("%s in phase %s leaves %v", second, phase, keys)
			}
		}
	}
}

func TestEscalationTaintsTheJWTKeysAgain(t *testing.T) {
	s := new(model).first()
	mustDo(s.begin("root compromised"))
	advanceUntil(t, s.doc, document.PhaseReissue, addSuccessor)
	s.dom().AddJWTKey(document.JWTKey{ID: "between", State: document.JWTActive})
	s.dom().Requested = new(document.RequestedIssuer)
	in := &phaseInput{doc: s.doc, key: td, state: s.dom(), rotation: s.dom().Rotation, now: epoch}
	mustDo(newTransition(in).escalate(Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}))
	if keys := s.dom().JWTKeys.Published(); len(keys) > 0 || s.dom().Requested != nil {
		t.Errorf("JWT keys %v and request %v remain", keys, s.dom().Requested)
	}
}

func TestSecondCompromiseRaisesTheTaintMark(t *testing.T) {
	s := new(model).first()
	mustDo(s.begin("root compromised"))
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	before := s.doc.Clone()
	mustDo(s.begin("root compromised"))
	s.doc.RecordTaints(before)
	if got := s.doc.TaintedAt(td); got != s.doc.Version {
		t.Errorf("the mark is %d in version %d", got, s.doc.Version)
	}
}
