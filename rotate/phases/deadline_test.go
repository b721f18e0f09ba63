package phases

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// TestDeadline runs a rotation second by second past a consumer or replica that never catches up.
func TestDeadline(t *testing.T) {
	const deadline, reissue = 2 * time.Minute, 10 * time.Second
	lagging := func(here bool) func(*statusrecord.Record) {
		return func(n *statusrecord.Record) {
			n.Evidence.Behind = []statusrecord.Behind{{Consumer: 1, Until: epoch.Add(time.Hour), Here: here}}
			n.Evidence.Sample = []statusrecord.Laggard{{Consumer: 1, Name: "machine vm1", Why: "does not answer"}}
		}
	}
	for name, c := range map[string]struct {
		fault   func(*statusrecord.Record)
		removed time.Duration // when the root leaves the bundle
		named   string
	}{
		"healthy":           {func(*statusrecord.Record) {}, 0, ""},
		"disconnected":      {lagging(false), deadline + reconnectTime, "machine vm1"},
		"connected":         {lagging(true), deadline + DeadlineGrace + reissue, "machine vm1"},
		"unknown consumers": {func(n *statusrecord.Record) { n.Evidence.Lost = epoch.Add(time.Hour) }, deadline + reconnectTime, "lost track"},
		"replica is stopped": {func(n *statusrecord.Record) { n.Acknowledged = 0 },
			deadline + 2*DeadlineGrace + reissue, "replica "},
	} {
		t.Run(name, func(t *testing.T) {
			d := new(model).first().doc
			err := Start(d, td, Request{
				Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "admin", ID: "01", Deadline: deadline,
			}, epoch)
			if err != nil {
				t.Fatal(err)
			}
			promised := RootRemovedBy(domain(d), Evidence{ReissueTime: reissue}, epoch)
			removed := time.Duration(-1)
			now := epoch
			for domain(d).Rotation != nil && now.Before(at(10)) {
				e := Evidence{LeafTTL: time.Hour, ReissueTime: reissue}
				for _, name := range serverNames {
					e.StatusRecords = append(e.StatusRecords, statusrecord.Record{
						Replica: name, Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: domain(d).Succession().Goal()},
					})
				}
				c.fault(&e.StatusRecords[0])
				phase := domain(d).Rotation.Phase
				d.Version++
				next, actions := Next(d, td, e, now)
				if d = next; len(actions) > 0 && actions[0].Make != nil {
					addSuccessor(d, *actions[0].Make)
				} else if r := domain(d).Rotation; r != nil && r.Phase == phase {
					now = now.Add(time.Second)
				}
				if removed < 0 && domain(d).Authorities.Get(document.KindRoot, "R1") == nil {
					removed = now.Sub(epoch)
				}
			}
			if removed < c.removed || removed > c.removed+stepTime || epoch.Add(removed).After(promised) {
				t.Errorf("the root left after %s, want %s; status promised %s", removed, c.removed, promised.Sub(epoch))
			}
			if domain(d).Rotation != nil || now.After(promised.Add(DeadlineGrace)) {
				t.Fatalf("after %s: %+v", now.Sub(epoch), domain(d).Rotation)
			}
			past := domain(d).Past[0]
			named := slices.ContainsFunc(past.Overrides, func(o document.Override) bool {
				return o.Actor == document.ActorDeadline && strings.Contains(o.Because, c.named)
			})
			if past.Outcome != document.OutcomeDone || named != (c.named != "") {
				t.Errorf("%s with overrides %+v", past.Outcome, past.Overrides)
			}
			for i, o := range past.Overrides { // only the first phase is long enough to rule that out
				if strings.Contains(o.Because, "moved to another replica") != (name == "disconnected" && i > 0) {
					t.Errorf("in phase %s: %s", o.Phase, o.Because)
				}
			}
		})
	}
}

func TestDeadlineNeedsASuccessorAndRespectsAPause(t *testing.T) {
	s := new(model).first()
	if err := s.begin("root compromised"); err != nil {
		t.Fatal(err)
	}
	if err := SetDeadline(s.doc, td, "admin", time.Second, epoch); err != nil {
		t.Fatal(err)
	}
	if next, _ := Next(s.doc, td, Evidence{}, at(60)); domain(next).Rotation.Phase != document.PhasePrepare {
		t.Errorf("without a successor: %+v", domain(next).Rotation)
	}
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	if err := Pause(s.doc, td, "admin", epoch); err != nil {
		t.Fatal(err)
	}
	next, _ := Next(s.doc, td, Evidence{}, at(60))
	if r := domain(next).Rotation; r.Phase != document.PhaseDistribute || !RootRemovedBy(domain(next), Evidence{}, at(60)).IsZero() {
		t.Errorf("paused: %+v", r)
	}
}

func TestInvalidDeadlines(t *testing.T) {
	for start, d := range map[string]time.Duration{"root": time.Minute, "root compromised": -time.Minute} {
		s := new(model).first()
		if err := s.begin(start); err != nil {
			t.Fatal(err)
		}
		if err := SetDeadline(s.doc, td, "admin", d, epoch); err == nil || !s.dom().Rotation.Deadline.IsZero() {
			t.Errorf("%s accepted %s", start, d)
		}
	}
}

func TestSkippedNamesFitIntoAnOverride(t *testing.T) {
	g := new(Gate)
	for i := range maxWaiting {
		g.Waiting = append(g.Waiting, fmt.Sprintf("machine %s%d: disconnected", strings.Repeat("é", 50), i))
	}
	if got := newDeadlineRule(new(phaseInput)).skippedNames(g); len(got) > maxBecause || !strings.Contains(got, "the audit log names") {
		t.Errorf("%d bytes: %s", len(got), got)
	}
}

func TestAShortDeadlineLetsAgentsReconnect(t *testing.T) {
	d := new(model).first().doc
	mustDo(Start(d, td, Request{
		Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "admin", ID: "01", Deadline: time.Second,
	}, epoch))
	disconnected := []statusrecord.Behind{{Consumer: 1, Until: epoch.Add(time.Hour)}}
	for age := time.Duration(0); age <= 10*time.Second; age += 500 * time.Millisecond {
		e := Evidence{LeafTTL: time.Hour}
		for _, name := range serverNames {
			e.StatusRecords = append(e.StatusRecords, statusrecord.Record{
				Replica: name, Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: domain(d).Succession().Goal(), Behind: disconnected},
			})
		}
		d.Version++
		before := *domain(d).Rotation
		var actions []Action
		d, actions = Next(d, td, e, epoch.Add(age))
		if len(actions) > 0 && actions[0].Make != nil {
			addSuccessor(d, *actions[0].Make)
		}
		r := domain(d).Rotation
		waited := epoch.Add(age).Sub(before.Since)
		if skipped := len(r.Overrides) > len(before.Overrides); skipped != (waited == 3*time.Second) {
			t.Fatalf("after %s in %s, the agent is skipped: %t", waited, before.Phase, skipped)
		}
		if r.Phase == document.PhaseRetire {
			return
		}
	}
	t.Fatal("the root was not removed")
}

func TestRootRemovedByAllowsForALateExternalIssuer(t *testing.T) {
	s := new(model).first()
	if err := s.begin("root compromised"); err != nil {
		t.Fatal(err)
	}
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	state := domain(s.doc)
	state.Rotation.Since = epoch
	state.Rotation.Deadline = epoch.Add(time.Minute)
	if got := RootRemovedBy(state, Evidence{}, epoch).Sub(epoch); got != 126*time.Second {
		t.Errorf("the example of the doc comment ends after %s", got)
	}
	arrival := epoch.Add(time.Hour)
	state.Rotation.Reason = document.ReasonFiles
	state.Succession().Successor().Created = arrival
	if got := RootRemovedBy(state, Evidence{}, arrival).Sub(arrival); got != 3*(DeadlineGrace+stepTime) {
		t.Errorf("the root is removed %s after the issuer has arrived; want three grace periods", got)
	}
}
