package durable_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
)

func TestReplaceSharedIsAtomic(t *testing.T) {
	eachFault(t, func(dir string) error { return durable.ReplaceShared(filepath.Join(dir, "f"), []byte("new"), 0o600) },
		func(t *testing.T, name, dir string, ended bool, err error) {
			if got := content(t, filepath.Join(dir, "f")); got != "new" && (got != "old" || (ended && err == nil)) {
				t.Errorf("%s: %q", name, got)
			}
		})
}

func TestReplaceSharedSurvivesAnotherWriterAtEachStep(t *testing.T) {
	for _, kind := range []durable.Kind{durable.Create, durable.Write, durable.Sync, durable.Rename} {
		dir := t.TempDir()
		interrupted := false
		path := filepath.Join(dir, "f")
		var inner error
		remove := durable.Inject(dir, func(s durable.Step, do func(int) error) error {
			if s.Kind == kind && !interrupted {
				interrupted = true
				inner = durable.ReplaceShared(path, []byte("first"), 0o600)
			}
			return do(-1)
		})
		err := durable.ReplaceShared(path, []byte("last"), 0o600)
		remove()
		if got := content(t, path); err != nil || inner != nil || !interrupted || got != "last" {
			t.Errorf("before %s: %q, %v, %v", kind, got, err, inner)
		}
	}
}

func TestReplaceSharedRemovesOnlyOldLeftovers(t *testing.T) {
	dir := t.TempDir()
	old := time.Now().Add(-2 * time.Hour)
	temporary := func(letter string) string { return "f." + strings.Repeat(letter, 26) + ".new" }
	for name, modified := range map[string]time.Time{
		"f.new": old, temporary("A"): old, temporary("B"): time.Now(), "f.mine.new": old, "f2.new": old,
	} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, modified, modified)); err != nil {
			t.Fatal(err)
		}
	}
	if err := durable.ReplaceShared(filepath.Join(dir, "f"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir(dir)
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if want := []string{"f", temporary("B"), "f.mine.new", "f2.new"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, want %q: %v", got, want, err)
	}
}
