package access

import (
	"strconv"
	"testing"
)

func TestNotesAreBounded(t *testing.T) {
	n := NewNotes(nil)
	for i := range 3 * maxNoted {
		if actor := strconv.Itoa(i); !n.due(actor, "status") || n.due(actor, "status") || len(n.noted) > maxNoted {
			t.Fatalf("actor %d is not recorded exactly once, or %d reads are remembered", i, len(n.noted))
		}
	}
}
