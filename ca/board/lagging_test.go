package board

import (
	"slices"
	"testing"
)

// A replica lags if it does not report support for the format, or has no status record. Replicas that are not asked
// about do not count.
func TestLaggingAreThoseWhoDoNotSayThatTheyRead(t *testing.T) {
	notes := []Note{{Replica: "new", Format: 4}, {Replica: "newer", Format: 5}, {Replica: "old", Format: 3}, {Replica: "dead", Format: 1}}
	if got := Lagging([]string{"new", "newer", "old", "silent"}, notes, 4); !slices.Equal(got, []string{"old", "silent"}) {
		t.Error(got)
	}
	if got := Lagging([]string{"new", "newer"}, notes, 4); got != nil {
		t.Error(got)
	}
}
