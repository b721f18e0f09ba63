package meshagent

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestMeshUpdatesApplyWhenComplete(t *testing.T) {
	received := newMeshTable(slog.New(slog.DiscardHandler))
	table := received.Subscribe()
	version := uint64(0)
	// Each word is a marker, or a key with its value.
	take := func(changes, want string) {
		t.Helper()
		for word := range strings.FieldsSeq(changes) {
			key, value, _ := strings.Cut(word, "=")
			received.Take([]*chanceryv1.MeshChange{{Restart: word == "[", Complete: word == "]", Key: key, Value: []byte(value)}})
		}
		u, _ := table.Since(version)
		version = u.Version
		if got := strings.Join(slices.Sorted(maps.Keys(u.Put)), "") + "-" + strings.Join(u.Removed, ""); got != want {
			t.Errorf("after %s the change is %s; want %s", changes, got, want)
		}
	}
	take("[ a={} b={}", "-")
	take("]", "ab-")
	take("c={}", "-")            // and the stream breaks
	take("[ a={} d={} ]", "d-b") // another server
	take("[ a=invalid d={} ]", "-")
	take("a= ]", "-a")
}
