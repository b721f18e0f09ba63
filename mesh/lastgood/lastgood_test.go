package lastgood

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/task"
)

type word string

func (w word) JSONSize() int { return len(w) + 2 }

func TestAFileFollowsItsObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		f := &File[word]{
			Path: filepath.Join(t.TempDir(), "words"), FormatKey: "format", MaxBytes: 40, Contents: "words",
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		}
		var current atomic.Value
		var changed atomic.Bool
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go f.Keep(ctx, task.Loop{Every: time.Second}, func() bool { return changed.Swap(false) },
			func() []word { return []word{current.Load().(word)} })
		set := func(w word) {
			synctest.Wait()
			current.Store(w)
			changed.Store(true)
		}
		expect := func(want string) {
			t.Helper()
			synctest.Sleep(3 * time.Second)
			if got, err := os.ReadFile(f.Path); string(got) != `{"format":1,"objects":["`+want+`"]}` {
				t.Fatalf("the file has %s, want %s: %v", got, want, err)
			}
		}
		set("first")
		expect("first")

		set("too long to be loaded again")
		expect("first")
		if n := strings.Count(log.String(), "cannot save words"); n != 1 {
			t.Errorf("the failure is logged %d times", n)
		}
		current.Store(word("retried"))
		expect("retried")

		set("last")
		stop()
		expect("last")
		var loaded []word
		if !f.Load(func(w word) { loaded = append(loaded, w) }) || len(loaded) != 1 || loaded[0] != "last" {
			t.Errorf("loaded %q", loaded)
		}
	})
}

func TestOnlyADamagedFileIsLogged(t *testing.T) {
	var log strings.Builder
	f := &File[word]{
		Path: filepath.Join(t.TempDir(), "words"), FormatKey: "format", MaxBytes: 40,
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}
	unwanted := func(w word) { t.Errorf("loaded %q", w) }
	if f.Load(unwanted) || log.Len() > 0 {
		t.Errorf("a missing file counts as loaded, or is logged: %s", &log)
	}
	if err := os.WriteFile(f.Path, []byte(`{"format":1,"objects":["a",`), 0o600); err != nil {
		t.Fatal(err)
	}
	if f.Load(unwanted) || !strings.Contains(log.String(), "cannot load") {
		t.Errorf("a damaged file counts as loaded, or is not logged: %s", &log)
	}
}
