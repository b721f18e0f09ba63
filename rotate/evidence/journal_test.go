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
func (w *replicaSet) journaled(dir string) func(*evidence.Config) {
	return func(c *evidence.Config) {
		c.File = filepath.Join(dir, "sealed")
		c.Journal = filepath.Join(dir, "journal")
		c.Sealer = w.sealer
	}
}

func TestJournalSurvivesACrash(t *testing.T) {
	edit := func(f func([]byte) []byte) func(*replicaSet, string) {
		return func(_ *replicaSet, dir string) {
			file := filepath.Join(dir, "journal")
			must(0, os.WriteFile(file, f(must(os.ReadFile(file))), 0o600))
		}
	}
	for name, c := range map[string]struct {
		between  func(w *replicaSet, dir string)
		complete bool
	}{
		"nothing":       {func(*replicaSet, string) {}, true},
		"another crash": {func(w *replicaSet, dir string) { w.start("a", w.journaled(dir)).kill() }, true},
		"a clean run":   {func(w *replicaSet, dir string) { w.start("a", w.journaled(dir)).stop() }, true},
		"a crash without the store": {func(w *replicaSet, dir string) {
			w.store.down.Store(true)
			w.start("a", w.journaled(dir)).kill()
		}, true},
		"a torn write":              {edit(func(b []byte) []byte { return append(b, "00ff [{\"Cons\x00\x00"...) }), true},
		"a damaged line":            {edit(bytes.ToUpper), false},
		"an empty file":             {edit(func([]byte) []byte { return nil }), false},
		"a version with no journal": {func(w *replicaSet, _ string) { w.start("a").kill() }, false},
		"such a version, and a crash": {func(w *replicaSet, dir string) {
			w.start("a").kill()
			w.start("a", w.journaled(dir)).kill()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a", w.journaled(dir))
				r.Recorder.ToClient(pod(1), leaf(oldIssuer, 1, time.Hour))
				r.Recorder.ToAgent(identityOf(2), agentID(2), leaf(oldIssuer, 1, time.Hour))
				r.Recorder.ToAgent(identityOf(3), agentID(3), leaf(oldIssuer, 1, time.Minute))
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
				e := r.expect("recovered", consumerCounts{behind: 2, settled: 0})
				if !named(e, identityOf(1), "") || !named(e, identityOf(2), "since its restart") {
					t.Errorf("%+v", e.Sample)
				}
				r.report(r.openAgent(2), reportOf(testAgent{number: 2, generation: 2}, oldIssuer))
				sleep(15 * time.Second)
				r.expect("the agent is back", consumerCounts{behind: 1, settled: 0})
				sleep(time.Hour)
				r.expect("the client's certificate has expired", consumerCounts{behind: 0, settled: 0})
			})
		})
	}
}

// TestJournalKeepsConcurrentIssuance also compacts the journal several times.
func TestJournalKeepsConcurrentIssuance(t *testing.T) {
	const workers, each = 20, 25
	dir := t.TempDir()
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a", w.journaled(dir))
		for range 12 {
			var wg sync.WaitGroup
			for worker := range workers {
				wg.Go(func() {
					for n := worker * each; n < (worker+1)*each; n++ {
						r.Recorder.ToClient(pod(n), leaf(oldIssuer, 1, time.Hour))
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
		if e := r.expect("before the last certificates expire", consumerCounts{behind: workers * each, settled: 0}); !e.Lost.IsZero() {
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
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a", w.journaled(dir))
				r.acknowledge(1, trustNewBundle)
				restore := durable.Inject(dir, func(s durable.Step, do func(int) error) error {
					if s.Kind == durable.Remove && c.removable {
						return do(-1)
					}
					return errors.New("injected")
				})
				r.Recorder.ToClient(pod(1), leaf(oldIssuer, 2, time.Hour))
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
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a", w.journaled(dir))
		r.Recorder.ToClient(pod(1), leaf(oldIssuer, 1, time.Hour))
		r.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour))
		r.acknowledge(2, trustNewBundle)
		sleep(15 * time.Second)
		r.expect("before", consumerCounts{behind: 1, settled: 0})
		r.kill()

		r = w.start("a", w.journaled(dir))
		r.acknowledge(2, trustNewBundle)
		sleep(15 * time.Second)
		if e := r.expect("the same phase", consumerCounts{behind: 1, settled: 0}); !named(e, identityOf(1), "") {
			t.Errorf("%+v", e.Sample)
		}
		r.acknowledge(3, leaveOldIssuer)
		sleep(15 * time.Second)
		r.expect("the next phase", consumerCounts{behind: 2, settled: 0})
	})
}
