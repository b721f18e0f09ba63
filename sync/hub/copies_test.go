package hub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

func TestOnlyTwoLivingAgentsAreCopies(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string // enrollments
		overlap       time.Duration
		firstReports  bool
		copies        int
	}{
		"a dead connection": {"a", "a", 80 * time.Second, false, 0},
		"a late request":    {"a", "a", 2 * time.Second, true, 0},
		"a surge upgrade":   {"", "", time.Hour, true, 0},
		"a new enrollment":  {"a", "b", time.Hour, true, 0},
		"a busy clone":      {"a", "a", 15 * time.Second, true, 1},
		"an idle clone":     {"a", "a", 3 * time.Minute, false, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{})
			report := func(s *stream) {
				h.streams[s] = struct{}{}
				if err := h.take(s, new(chanceryv1.SyncRequest)); err != nil {
					t.Fatal(err)
				}
			}
			first := &stream{origin: evidence.Origin{MachineUID: c.first}}
			second := &stream{origin: evidence.Origin{MachineUID: c.second}}
			report(first)
			time.Sleep(time.Hour)
			report(second)
			time.Sleep(c.overlap)
			report(second)
			if c.firstReports {
				report(first)
			}
			if got := h.Copies(); len(got) != c.copies {
				t.Errorf("%s: %q", name, got)
			}
			if got := h.describe(second).LastingEnrollment(); (got != "") != (c.second != "" && c.overlap > lingerTime) {
				t.Errorf("%s: the lasting enrollment is %q", name, got)
			}
		})
	}
}
