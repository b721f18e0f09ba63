package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/notice"
)

// lower stores the document in an earlier format.
func (w *sharedStore) lower(format int) {
	must(0, Change(w.t.Context(), w.store, w.sealer, func(d *document.Document) error {
		d.Format = format
		return nil
	}))
}

// audited returns the config of a replica with an audit log, and a function that reads the log.
func (w *sharedStore) audited(name string) (Config, func() string) {
	c := w.config(name)
	path := filepath.Join(w.dir, name+".jsonl")
	c.Log = must(audit.Open(path))
	w.t.Cleanup(func() { c.Log.Close() })
	return c, func() string { return string(must(os.ReadFile(path))) }
}

// report writes the status record of a replica that reads formats up to the given one.
func (w *sharedStore) report(name string, format int) *statusrecord.Store {
	b := statusrecord.Open(statusrecord.Config{
		Store: w.store, Sealer: w.sealer, Domain: td, Replica: name, Logger: slog.New(slog.DiscardHandler),
	})
	b.Own(func(n *statusrecord.Record) { n.Format = format })
	must(0, b.Write(w.t.Context()))
	return b
}

func (w *sharedStore) expectFormat(want int) {
	w.t.Helper()
	if d, _ := w.stored(); d.StoredFormat() != want {
		w.t.Errorf("the store has format %d, want %d", d.StoredFormat(), want)
	}
}

func TestOpenMigratesInOneAuditedStepBeforeItRegisters(t *testing.T) {
	w := newSharedStore(t)
	w.lower(8)
	c, log := w.audited("a")
	writes := &history{Store: w.store}
	c.Store = writes
	c.MaxTTL = 48 * time.Hour
	w.open(c)
	if len(writes.data) != 2 || !bytes.Contains(writes.data[0], []byte(`"format":14`)) ||
		bytes.Contains(writes.data[0], []byte(`"replica"`)) {
		t.Fatalf("the start wrote %s", writes.data)
	}
	if d, _ := w.stored(); !d.Own("a", "").HasMaxTTL(c.MaxTTL) {
		t.Errorf("the replica's entry is %+v", d.Logs)
	}
	if w.open(c); len(writes.data) != 2 {
		t.Error("the second start wrote again")
	}
	for _, want := range []string{`"state format 8 to 14 for the migration at start"`, `"server a"`} {
		if strings.Count(log(), want) != 1 {
			t.Errorf("want %s once in %s", want, log())
		}
	}
}

func TestReplicasThatStartTogetherMigrateOnce(t *testing.T) {
	w := newSharedStore(t)
	w.lower(13)
	before, data := w.stored()
	writes := &history{Store: w.store}
	const replicas = 5
	var wg sync.WaitGroup
	for i := range replicas {
		c, _ := w.audited(fmt.Sprint("r", i))
		c.Store = writes
		wg.Go(func() {
			if _, err := Open(t.Context(), c); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	w.expectFormat(14)
	writes.linear(t, data, w.sealer, before.Version)
	if d, _ := w.stored(); len(d.Live()) != replicas || len(writes.data) != replicas+1 {
		t.Errorf("%d writes registered %+v", len(writes.data), d.Logs)
	}
}

var errRefused = errors.New("the store refuses")

type readOnly struct{ store.Store }

func (readOnly) Replace(context.Context, uint64, uint64, []byte) error { return errRefused }

type withoutRecords struct{ store.Store }

func (withoutRecords) StatusRecords(context.Context) (map[string][]byte, error) {
	return nil, errRefused
}

func TestAFailedMigrationChangesNothing(t *testing.T) {
	const failed = "migrating the state from format 13 to 14: "
	for name, tc := range map[string]struct {
		fault func(*Config)
		want  string
	}{
		"no audit record":       {func(c *Config) { c.Log.Close() }, failed},
		"no write":              {func(c *Config) { c.Store = readOnly{c.Store} }, failed + "the store refuses"},
		"no status records":     {func(c *Config) { c.Store = withoutRecords{c.Store} }, failed + "checking which formats"},
		"it could not register": {func(c *Config) { c.Issuance.Key = "another" }, "lists no issuance log"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSharedStore(t)
			c, _ := w.audited("a")
			w.open(c)
			w.open(w.config("b"))
			w.lower(13)
			_, before := w.stored()
			tc.fault(&c)
			if _, err := Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
			if _, after := w.stored(); !bytes.Equal(before, after) {
				t.Errorf("the store has %s", after)
			}
			w.open(w.config("a"))
			w.expectFormat(14)
		})
	}
}

func TestOnlyARunningOldReplicaPreventsTheStart(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(w *sharedStore, c *Config)
		refused bool
	}{
		"running": {func(w *sharedStore, _ *Config) { w.report("b", 13) }, true},
		"between heartbeats": {func(w *sharedStore, _ *Config) {
			w.report("b", 4)
			time.Sleep(statusrecord.HeartbeatInterval)
		}, true},
		"the previous release": {func(w *sharedStore, _ *Config) { w.report("b", 14) }, false},
		"no record":            {func(*sharedStore, *Config) {}, false},
		"crashed": {func(w *sharedStore, _ *Config) {
			w.report("b", 13)
			time.Sleep(2 * statusrecord.HeartbeatInterval)
		}, false},
		"stopped": {func(w *sharedStore, _ *Config) {
			ctx, cancel := context.WithCancel(w.t.Context())
			cancel()
			must(0, w.report("b", 13).Run(ctx))
		}, false},
		"forgotten": {func(w *sharedStore, c *Config) {
			w.report("b", 13)
			must(0, Change(w.t.Context(), w.store, w.sealer, func(d *document.Document) error { return forget(d, "b") }))
		}, false},
		"its own record": {func(w *sharedStore, _ *Config) { w.report("a", 13) }, false},
		"its own record under a former name": {func(w *sharedStore, c *Config) {
			w.report("a", 13)
			c.Name = "renamed"
		}, false},
	} {
		for _, format := range []int{13, 14} {
			t.Run(fmt.Sprint(name, " in format ", format), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newSharedStore(t)
					must(0, Change(t.Context(), w.store, w.sealer, func(d *document.Document) error {
						d.Logs[0].Key = "log a"
						return nil
					}))
					c, log := w.audited("a")
					d, _ := w.stored()
					c.Issuance = d.Logs[0]
					w.open(c)
					w.open(w.config("b"))
					tc.prepare(w, &c)
					w.lower(format)
					_, before := w.stored()
					_, err := Open(t.Context(), c)
					if !tc.refused {
						must(0, err)
						w.expectFormat(14)
						return
					}
					if !errors.Is(err, ErrOldReplica) || !strings.HasPrefix(err.Error(), "replica b is running") ||
						!strings.Contains(err.Error(), "Stop it first") {
						t.Errorf("got %v", err)
					}
					if _, after := w.stored(); !bytes.Equal(before, after) || log() != "" {
						t.Errorf("the store has %s, and the audit log %s", after, log())
					}
				})
			})
		}
	}
}

func TestAMigratedStateOpensWithoutTheStatusRecords(t *testing.T) {
	w := newSharedStore(t)
	w.open(w.config("b"))
	c := w.config("a")
	c.Store = withoutRecords{c.Store}
	w.open(c)
}

func TestAnOfflineChangeMigratesOnlyThroughTheGate(t *testing.T) {
	w := newSharedStore(t)
	c, log := w.audited("a")
	w.open(c)
	w.open(w.config("b"))
	w.lower(13)
	w.report("b", 13)
	if err := Change(t.Context(), w.store, w.sealer, count); err == nil {
		t.Error("it migrated without an audit record")
	}
	if err := Forget(t.Context(), w.store, w.sealer, c.Log, "alice", "a"); !errors.Is(err, ErrOldReplica) {
		t.Errorf("beside an old replica: %v", err)
	}
	w.expectFormat(13)
	must(0, Forget(t.Context(), w.store, w.sealer, c.Log, "alice", "b"))
	w.expectFormat(14)
	if !strings.Contains(log(), "state format 13 to 14 for the migration") || strings.Contains(log(), `"server `) {
		t.Errorf("the audit log has %s", log())
	}
}

func TestAnUpgradeWaitsForEveryReplicaAndIsAudited(t *testing.T) {
	w := newSharedStore(t)
	w.lower(14)
	c, log := w.audited("a")
	a := w.open(c)
	w.open(w.config("b"))
	a.Refresh(t.Context())
	upgrade := func() error {
		return a.Change(notice.With(t.Context(), "alice", nil), func(d *document.Document) error {
			d.Format = 15
			return nil
		})
	}
	for _, report := range []func(){func() {}, func() { w.report("b", 14) }} {
		report()
		if err := upgrade(); err == nil || !strings.Contains(err.Error(), "replica b has not reported") || log() != "" {
			t.Fatalf("got %v, and the audit log has %s", err, log())
		}
	}
	w.report("b", 15)
	must(0, upgrade())
	if !strings.Contains(log(), "state format 14 to 15 for an upgrade") || !strings.Contains(log(), "alice") {
		t.Errorf("the audit log has %s", log())
	}
}
