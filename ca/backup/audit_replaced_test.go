package backup

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// An import drops duplicates by their text, so the audit log and the stored state must describe a loss alike.
func TestLogAndStateDescribeAReplacedKeyAlike(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	line := `{"time":"2027-01-04T09:00:00Z","event":"enrolled","detail":"machine db (UID new)"}` + "\n"
	if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	with := func(uid string) *document.Document {
		d := new(document.Document)
		d.Machines = map[string]*document.Machine{"db": {UID: uid}}
		return d
	}
	logged, err := Logged(t.Context(), path, time.Time{}, with("old"))
	stored := Losses(State{Document: with("new")}, with("old"), with("old"), time.Now())
	if err != nil || len(stored) != 1 || !slices.Equal(logged, []string{stored[0].Text}) {
		t.Errorf("the log has %q (%v), and the state %v", logged, err, stored)
	}
}
