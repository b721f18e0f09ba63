package evidence_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// journaled keeps a replica's consumers in dir.
func (w *world) journaled(dir string) func(*evidence.Config) {
	return func(c *evidence.Config) {
		c.File = filepath.Join(dir, "sealed")
		c.Journal = filepath.Join(dir, "journal")
		c.Sealer = w.sealer
	}
}

func TestJournalSurvivesACrash(t *testing.T) {
	edit := func(f func([]byte) []byte) func(*world, string) {
		return func(_ *world, dir string) {
			file := filepath.Join(dir, "journal")
			must(0, os.WriteFile(file, f(must(os.ReadFile(file))), 0o600))
		}
	}
	for name, c := range map[string]struct {
		between  func(w *world, dir string)
		complete bool
	}{
		"nothing":       {func(*world, string) {}, true},
		"another crash": {func(w *world, dir string) { w.start("a", w.journaled(dir)).kill() }, true},
		"a clean run":   {func(w *world, dir string) { w.start("a", w.journaled(dir)).stop() }, true},
		"a crash without the store": {func(w *world, dir string) {
			w.store.down.Store(true)
			w.start("a", w.journaled(dir)).kill()
		}, true},
		"a torn write":              {edit(func(b []byte) []byte { return append(b, "00ff [{\"Cons\x00\x00"...) }), true},
		"a damaged line":            {edit(bytes.ToUpper), false},
		"an empty file":             {edit(func([]byte) []byte { return nil }), false},
		"a version with no journal": {func(w *world, _ string) { w.start("a").kill() }, false},
		"such a version, and a crash": {func(w *world, dir string) {
			w.start("a").kill()
			w.start("a", w.journaled(dir)).kill()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			inWorld(t, func(w *world) {
				r := w.start("a", w.journaled(dir))
				r.ToClient(pod(1), leaf(i1, 1, time.Hour))
				r.ToAgent(nameOf(2), agentID(2), leaf(i1, 1, time.Hour))
				r.ToAgent(nameOf(3), agentID(3), leaf(i1, 1, time.Minute))
				r.kill()
				c.between(w, dir)
				sleep(5 * time.Minute)

				r = w.start("a", w.journaled(dir))
				r.acknowledge(2, trustNewBundle)
				sleep(15 * time.Second)
				if lost := r.stored().Lost; lost.IsZero() != c.complete {
					t.Fatalf("unknown consumers count until %v", lost)
				}
				if !c.complete {
					return
				}
				e := r.expect("recovered", 2, 0)
				if !named(e, nameOf(1), "") || !named(e, nameOf(2), "since its restart") {
					t.Errorf("%+v", e.Sample)
				}
				r.report(r.open(2), state(2, 2, i1))
				sleep(15 * time.Second)
				r.expect("the agent is back", 1, 0)
				sleep(time.Hour)
				r.expect("the client's certificate has expired", 0, 0)
			})
		})
	}
}

// TestJournalKeepsConcurrentIssuance also compacts the journal several times.
func TestJournalKeepsConcurrentIssuance(t *testing.T) {
	const workers, each = 20, 25
	dir := t.TempDir()
	inWorld(t, func(w *world) {
		r := w.start("a", w.journaled(dir))
		for range 12 {
			var wg sync.WaitGroup
			for worker := range workers {
				wg.Go(func() {
					for n := worker * each; n < (worker+1)*each; n++ {
						r.ToClient(pod(n), leaf(i1, 1, time.Hour))
					}
				})
			}
			wg.Wait()
			sleep(time.Minute)
		}
		if size := must(os.Stat(filepath.Join(dir, "journal"))).Size(); size > 3<<19 {
			t.Errorf("the journal has %d bytes", size)
		}
		r.kill()
		r = w.start("a", w.journaled(dir))
		r.acknowledge(2, leaveOldIssuer)
		sleep(58 * time.Minute)
		if e := r.expect("before the last certificates expire", workers*each, 0); !e.Lost.IsZero() {
			t.Errorf("unknown consumers count until %v", e.Lost)
		}
	})
}

// After a failed write, the next process must never assume that it knows all consumers.
func TestJournalThatCannotBeWritten(t *testing.T) {
	for name, c := range map[string]struct {
		removable bool
		repair    time.Duration
	}{"full disk": {true, 0}, "read-only disk": {false, 0}, "repaired": {true, 2 * time.Minute}} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			inWorld(t, func(w *world) {
				r := w.start("a", w.journaled(dir))
				r.acknowledge(1, trustNewBundle)
				restore := durable.Inject(dir, func(s durable.Step, do func(int) error) error {
					if s.Kind == durable.Remove && c.removable {
						return do(-1)
					}
					return errors.New("injected")
				})
				r.ToClient(pod(1), leaf(i1, 2, time.Hour))
				sleep(15 * time.Second)
				restore()
				sleep(c.repair)
				r.kill()

				r = w.start("a", w.journaled(dir))
				r.acknowledge(2, leaveOldIssuer)
				sleep(15 * time.Second)
				if e := r.stored(); e.Lost.IsZero() != (c.repair > 0) || (c.repair > 0 && len(e.Behind) != 1) {
					t.Errorf("%+v", e)
				}
			})
		})
	}
}

func TestCrashDoesNotRestartAPhase(t *testing.T) {
	dir := t.TempDir()
	inWorld(t, func(w *world) {
		r := w.start("a", w.journaled(dir))
		r.ToClient(pod(1), leaf(i1, 1, time.Hour))
		r.ToClient(pod(2), leaf(i1, 2, time.Hour))
		r.acknowledge(2, trustNewBundle)
		sleep(15 * time.Second)
		r.expect("before", 1, 0)
		r.kill()

		r = w.start("a", w.journaled(dir))
		r.acknowledge(2, trustNewBundle)
		sleep(15 * time.Second)
		if e := r.expect("the same phase", 1, 0); !named(e, nameOf(1), "") {
			t.Errorf("%+v", e.Sample)
		}
		r.acknowledge(3, leaveOldIssuer)
		sleep(15 * time.Second)
		r.expect("the next phase", 2, 0)
	})
}
