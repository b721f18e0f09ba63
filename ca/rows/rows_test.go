package rows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
)

func TestMigrationSurvivesACrashAtEachStep(t *testing.T) {
	for step, crashed := 0, true; crashed; step++ {
		want := fleet(40, 20<<10) // two shards
		c := newCluster(t, want)
		a := c.open("a")
		crashed = false
		a.store.hook = crashAt(step, &crashed)
		if err := a.Flush(t.Context()); err != nil && !crashed {
			t.Fatal(err)
		}
		a = c.open("a")
		a.expect(want)
		a.evict("vm1")
		delete(want, "vm1")
		a.flush()
		a = c.open("a")
		a.expect(want)
		if d := a.Document(); len(d.Machines)+len(d.Rows.Pending) > 0 || len(d.Rows.Shards) != 2 {
			t.Fatalf("after a crash at step %d: %+v", step, d.Rows.Shards)
		}
		if !crashed && step != 8 {
			t.Errorf("the migration has %d steps", step)
		}
	}
}

func TestEachRunningReplicaLogsTheMoveOnce(t *testing.T) {
	c := newCluster(t, fleet(fewRows+1, 10))
	a := c.open("a")
	b := c.open("b")
	var log strings.Builder
	a.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	b.config.Logger = a.config.Logger
	a.flush()
	b.evict("vm1")
	a.flush()
	if strings.Count(log.String(), "moved to rows") != 2 {
		t.Error(log.String())
	}
}

func TestEntriesStayInlineUntilTheStoreCanHoldRows(t *testing.T) {
	c := newCluster(t, nil)
	a := c.open("a")
	a.put(fleet(fewRows, 10))
	if a.Document().Rows != nil {
		t.Error("a few entries have moved to rows")
	}
	a.store.noRows = errors.New("no permission")
	want := fleet(40, 100<<10)
	a.put(want)
	if err := a.Flush(t.Context()); !errors.Is(err, a.store.noRows) || a.Document().Rows != nil {
		t.Fatalf("a flush to a store without rows: %v", err)
	}
	more := fleet(50, 100<<10)
	grow := func(tx *Tx) error {
		for name, m := range more {
			Machines.Put(tx, name, m)
		}
		return nil
	}
	err := a.Change(t.Context(), grow)
	if used, limit := a.Usage(); !errors.Is(err, ErrFull) || !strings.Contains(err.Error(), "no permission") ||
		used*10 < limit*7 {
		t.Errorf("with %d of %d bytes: %v", used, limit, err)
	}
	a.expect(want)
	a.store.noRows = nil
	check(t, a.Change(t.Context(), grow))
	if _, limit := a.Usage(); limit != MaxBytes {
		t.Errorf("the limit with rows is %d", limit)
	}
	c.open("b").expect(more)

	// Nobody has flushed, so the document must not grow further.
	err = a.change(func(tx *Tx) { Machines.Put(tx, "late", new(document.Machine)) })
	if err == nil || !strings.Contains(err.Error(), "have not been written") {
		t.Errorf("with a full backlog: %v", err)
	}
	a.evict("vm1")
}

func TestDamagedRowsAreDetectedAndRepaired(t *testing.T) {
	for name, damage := range map[string]func(old, now []store.Row) []store.Row{
		"an older shard":     func(old, _ []store.Row) []store.Row { return old },
		"an emptied shard":   func(_, _ []store.Row) []store.Row { return nil },
		"a deleted row":      func(_, now []store.Row) []store.Row { return now[1:] },
		"an evicted machine": func(old, now []store.Row) []store.Row { return append(now, old[0]) },
		"an older row":       func(old, now []store.Row) []store.Row { return append(now[1:], old[1]) },
		"a renamed row": func(_, now []store.Row) []store.Row {
			return append(now[1:], store.Row{Key: now[0].Key + "x", Value: now[0].Value})
		},
	} {
		t.Run(name, func(t *testing.T) {
			want := fleet(40, 10)
			c := newCluster(t, want)
			a := c.open("a")
			behind := c.open("behind")
			a.flush()
			old := must(c.store.LoadShard(t.Context(), 0))
			a.evict("vm0")
			delete(want, "vm0")
			want["vm1"] = &document.Machine{UID: "again"}
			a.put(want)
			a.flush()
			must(c.store.WriteShard(t.Context(), store.ShardWrite{
				Stamp: must(c.store.ShardStamp(t.Context(), 0)), Rows: damage(old, must(c.store.LoadShard(t.Context(), 0))),
			}))
			_, starting := c.try("b")
			_, exporting := Load(t.Context(), c.store, c.sealer)
			behind.replica.Refresh(t.Context())
			for _, err := range []error{starting, exporting, behind.replica.Err()} {
				if !errors.Is(err, replica.ErrRolledBack) || !strings.Contains(err.Error(), "shard 0") {
					t.Errorf("got %v", err)
				}
			}
			a.checkNext(t.Context(), -1)
			c.open("b").expect(want)
			behind.replica.Refresh(t.Context())
			behind.expect(want)
			check(t, behind.replica.Err())
		})
	}
}

func TestRollbackOfTheWholeStoreIsDetected(t *testing.T) {
	c := newCluster(t, fleet(40, 10))
	a := c.open("a")
	a.flush()
	data, version, err := c.store.Load(t.Context())
	check(t, err)
	a.evict("vm0") // only pending, so the shard is still that of the old document
	older := newCluster(t, nil)
	check(t, older.store.Replace(t.Context(), 1, version, data))
	c.store = older.store
	if _, err := c.try("a"); !errors.Is(err, replica.ErrRolledBack) || !strings.Contains(err.Error(), "has seen") {
		t.Errorf("got %v", err)
	}
}

// While one replica is paused in a flush, another evicts a machine and flushes.
func TestPausedFlushUndoesNothing(t *testing.T) {
	for _, at := range []string{"before write", "after write", "before document"} {
		for _, othersFlush := range []bool{true, false} {
			want := fleet(40, 10)
			c := newCluster(t, want)
			a := c.open("a")
			b := c.open("b")
			a.flush()
			want["new"] = &document.Machine{UID: "1"}
			want["vm1"] = &document.Machine{UID: "2"}
			a.put(want)
			a.store.hook = func(step string) error {
				if step == at && want["new"] != nil {
					b.evict("new")
					if delete(want, "new"); othersFlush {
						b.flush()
					}
				}
				return nil
			}
			if err := a.Flush(t.Context()); err != nil && !errors.Is(err, store.ErrConflict) {
				t.Fatal(err)
			}
			c.open("c").expect(want)
			b.flush()
			c.open("c").expect(want)
		}
	}
}

func TestReaderFollowsAFlushThatOvertakesIt(t *testing.T) {
	want := fleet(40, 10)
	c := newCluster(t, want)
	a := c.open("a")
	b := c.open("b")
	a.flush()
	b.store.hook = func(step string) error {
		if name := fmt.Sprint("vm", len(want)-1); step == "before load" && len(want) > 37 {
			a.evict(name)
			a.flush()
			delete(want, name)
		}
		return nil
	}
	check(t, b.replica.Confirm(t.Context()))
	b.expect(want)
	if len(want) != 37 {
		t.Errorf("the reader was overtaken %d times", 40-len(want))
	}
}

func TestATokenIsSpentOnceAcrossReplicas(t *testing.T) {
	c := newCluster(t, fleet(40, 10))
	all := []member{c.open("a"), c.open("b"), c.open("c")}
	var wg sync.WaitGroup
	var spent [10]atomic.Int32
	for _, m := range all {
		wg.Go(func() {
			for i := range spent {
				var fresh bool
				if err := m.change(func(tx *Tx) {
					if fresh = UsedTokens.Get(tx, fmt.Sprint(i)) == nil; fresh {
						UsedTokens.Put(tx, fmt.Sprint(i), new(time.Now()))
					}
				}); err != nil {
					t.Error(err)
				} else if fresh {
					spent[i].Add(1)
				}
				if err := m.Flush(t.Context()); err != nil && !errors.Is(err, store.ErrConflict) {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	for i := range spent {
		if n := spent[i].Load(); n != 1 {
			t.Errorf("token %d was spent %d times", i, n)
		}
	}
}

// Rows grow, shrink and move between shards, on replicas that lag, crash in flushes and restart.
func TestRandomChangesAgreeWithAModel(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	want := map[string]*document.Machine{}
	c := newCluster(t, nil)
	all := []member{c.open("r0"), c.open("r1")}
	for round := range 40 {
		i := random.IntN(len(all))
		writes := map[string]*document.Machine{}
		for range 1 + random.IntN(6) {
			m := &document.Machine{
				UID: fmt.Sprint(round), Group: fmt.Sprint(random.IntN(3)), Path: strings.Repeat("x", random.IntN(120<<10)),
			}
			if random.IntN(4) == 0 {
				m = nil
			}
			writes[fmt.Sprint("vm", random.IntN(30))] = m
		}
		maps.Copy(want, writes)
		maps.DeleteFunc(want, func(_ string, m *document.Machine) bool { return m == nil })
		checkIndex := func(v Reader) {
			var names []string
			for _, e := range Machines.Find(v, InGroup("1")) {
				names = append(names, e.Name)
			}
			others := func(name string) bool { return want[name].Group != "1" }
			if group := slices.DeleteFunc(slices.Sorted(maps.Keys(want)), others); !slices.Equal(names, group) {
				t.Fatalf("round %d: the group has %v, want %v", round, names, group)
			}
		}
		check(t, all[i].replica.Confirm(t.Context()))
		check(t, all[i].change(func(tx *Tx) {
			for name, m := range writes {
				if Machines.Delete(tx, name); m != nil {
					Machines.Put(tx, name, m)
				}
			}
			checkIndex(tx)
		}))
		all[i].expect(want)
		checkIndex(all[i])
		crashed := false
		all[i].store.hook = crashAt(random.IntN(10), &crashed)
		if err := all[i].Flush(t.Context()); crashed {
			all[i] = c.open(fmt.Sprint("r", i))
		} else {
			check(t, err)
		}
		all[i].store.hook = nil
	}
	c.open("new").expect(want)
}

func TestLeaderKeepsTheDocumentSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := fleet(500, 10)
		c := newCluster(t, want)
		a := c.open("a")
		b := c.open("b")
		if !a.replica.Election.TakeLease(t.Context()) {
			t.Fatal("no lease")
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { a.Run(ctx) })
		synctest.Wait()
		check(t, b.replica.Confirm(ctx))
		b.store.hook = func(step string) error { return errors.New("a follower that keeps up reads no shard") }
		for i := range 2 * fewRows {
			name := fmt.Sprint("new", i)
			want[name] = &document.Machine{UID: name}
			a.put(map[string]*document.Machine{name: want[name]})
			synctest.Wait()
			if size, _ := a.replica.Size(); size > 10<<10 {
				t.Fatalf("the document has %d bytes", size)
			}
			if i == fewRows { // it has missed this change, which was flushed at once
				b.store.hook = nil
			}
			check(t, b.replica.Confirm(ctx))
		}
		b.expect(want)
		c.store.Close()
		b.expect(want) // reading needs no store
	})
}

func TestEnrolledFollowsTheUIDAndTheExpiry(t *testing.T) {
	end := time.Now().Add(time.Hour)
	a := newCluster(t, map[string]*document.Machine{"vm": {UID: "1", Expires: end}}).open("a")
	before := end.Add(-time.Second)
	if !Enrolled(a, "vm", "1", before) || Enrolled(a, "vm", "2", before) || Enrolled(a, "vm", "1", end) ||
		Enrolled(a, "other", "1", before) {
		t.Error("wrong result")
	}
}

func TestPagesFollowTheOrder(t *testing.T) {
	a := newCluster(t, nil).open("a")
	check(t, a.change(func(tx *Tx) {
		for i, name := range []string{"z", "b", "c", "a", "y", "d", "x", "e"} {
			Registrations.Put(tx, name, &document.Registration{Created: time.Unix(int64(i/2), 0)})
		}
	}))
	var got []string
	for token := ""; got == nil || token != ""; {
		page, next, err := Registrations.Page(a, token, 1)
		check(t, err)
		got = append(got, page[0].Name)
		token = next
		check(t, a.change(func(tx *Tx) { Registrations.Delete(tx, page[0].Name) }))
	}
	if want := []string{"b", "z", "a", "c", "d", "y", "e", "x"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if _, _, err := Registrations.Page(a, "0 machine/a", 1); err == nil {
		t.Error("accepted the token of another list")
	}
}

func TestExportAndARestoreThatCrashes(t *testing.T) {
	exported := fleet(55, 100<<10) // too many for the document
	c := newCluster(t, exported)
	a := c.open("a")
	a.flush()
	a.evict("vm0")
	delete(exported, "vm0")
	e, from, err := document.OpenExport(must(a.Export(c.sealer, document.ExportFromServer, time.Now())), c.sealer)
	if err != nil || e.Format != 2 || len(from.Machines) != len(exported) {
		t.Fatalf("the export has %d machines: %v", len(from.Machines), err)
	}
	present := maps.Clone(exported)
	a.evict("vm1")
	delete(present, "vm1")
	next := must(from.Reissue(a.Document().Version))
	stored := a.Document()
	crashed := false
	if _, err := Stage(t.Context(), &hooked{SQLite: c.store, hook: crashAt(5, &crashed)}, next, stored); err == nil || !crashed {
		t.Fatalf("got %v", err)
	}
	c.open("a").expect(present)
	next = must(Stage(t.Context(), c.store, next, stored))
	c.open("a").expect(present)
	check(t, c.store.Replace(t.Context(), stored.Version, next.Version, must(next.Encode(c.sealer))))
	c.open("a").expect(exported)
	if _, err := Stage(t.Context(), c.store, from, stored); !errors.Is(err, store.ErrConflict) {
		t.Errorf("staging over a document that has changed: %v", err)
	}
}

func TestASmallExportHasTheRows(t *testing.T) {
	c := newCluster(t, fleet(40, 10))
	c.open("a").flush()
	stored := must(Load(t.Context(), c.store, c.sealer))
	e, d, err := document.OpenExport(must(stored.Export(c.sealer, "a", time.Now())), c.sealer)
	if err != nil || d.Format != stored.Document.Format || len(d.Machines) != 40 {
		t.Fatalf("document format %d, %d machines: %v", d.Format, len(d.Machines), err)
	}
	if _, _, err := document.MakeExport(stored.Data, e.Version, c.sealer, "a", e.Source, e.Time); err == nil {
		t.Error("exported a document without its rows")
	}
}
