package phases

import (
	"slices"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
)

func TestCancelledMigrationKeepsItsTrustDomain(t *testing.T) {
	rollback := func(s *state) error { return Rollback(s.doc, td, "admin", epoch) }
	compromise := func(s *state) error { return s.begin("root compromised") }
	for name, c := range map[string]struct {
		phase  document.Phase
		cancel func(*state) error
		former bool
	}{
		"abort":                  {document.PhaseDistribute, rollback, false},
		"compromise":             {document.PhaseDistribute, compromise, false},
		"rollback":               {document.PhaseActivate, rollback, true},
		"compromise after issue": {document.PhaseIssue, compromise, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := new(model).first()
			mustDo(s.begin("migrate 100"))
			advanceUntil(t, s.doc, c.phase, addSuccessor)
			sequence := s.dom().Sequence()
			mustDo(c.cancel(&s))
			advanceUntil(t, s.doc, "", addThird)
			for range 2 * document.MaxPast { // its record outlasts the list of past rotations
				s.dom().Rotation = new(document.Rotation)
				s.dom().EndRotation(document.OutcomeDone, epoch)
			}
			if s.doc.CurrentDomain(newTD) != td || !slices.Contains(s.doc.Names(td), newTD) {
				t.Errorf("the CA has only %v", s.doc.Names(td))
			}
			if got := s.dom().Former; slices.Contains(got, newTD.String()) != c.former {
				t.Errorf("former trust domains: %v", got)
			}
			if s.dom().Sequence() <= sequence {
				t.Error("the bundle has no new sequence number")
			}
			s.doc.Federated = document.FederatedDomains{newTD.String(): {}}
			if _, local := s.doc.LineageKey(newTD); local != c.former {
				t.Errorf("after federating with the name, it is local: %v", local)
			}
		})
	}
}
