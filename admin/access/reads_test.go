package access

import (
	"strconv"
	"testing"
)

func TestRecordedReadsAreBounded(t *testing.T) {
	n := NewReadLog(nil)
	for i := range 3 * maxReads {
		if actor := strconv.Itoa(i); !n.due(actor, "status") || n.due(actor, "status") || len(n.recorded) > maxReads {
			t.Fatalf("actor %d is not recorded exactly once, or %d reads are remembered", i, len(n.recorded))
		}
	}
}
