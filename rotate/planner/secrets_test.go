package planner

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestPlanNamesTheSecretsOfAnIssuerThatIsOff(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	readers := New(&Config{StatusRecords: fixedRecords{}}).Readers
	for _, c := range []struct {
		name  string
		kind  document.AuthorityKind
		until time.Time
		notes int
	}{
		{"valid certificates", document.KindRoot, now.Add(time.Hour), 1},
		{"expired certificates", document.KindRoot, now.Add(-time.Hour), 0},
		{"no certificates", document.KindRoot, time.Time{}, 0},
		{"the same root", document.KindIssuer, now.Add(time.Hour), 0},
	} {
		doc := &document.Document{Logs: []document.LogState{{SecretsUntil: c.until}, {}}}
		if notes := readers.secretNotes(doc, Request{Kind: c.kind}, now); len(notes) != c.notes {
			t.Errorf("%s: the notes are %q, want %d", c.name, notes, c.notes)
		}
	}
}
