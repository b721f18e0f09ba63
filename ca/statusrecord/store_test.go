package statusrecord

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
)

// shop is a real store that counts its calls, and can be made unreachable.
type shop struct {
	*store.SQLite
	down        atomic.Bool
	puts, reads atomic.Int64
}

var errDown = errors.New("the store is out of reach")

func (s *shop) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	s.puts.Add(1)
	if s.down.Load() {
		return errDown
	}
	return s.SQLite.PutStatusRecord(ctx, replica, data)
}

func (s *shop) StatusRecords(ctx context.Context) (map[string][]byte, error) {
	s.reads.Add(1)
	if s.down.Load() {
		return nil, errDown
	}
	return s.SQLite.StatusRecords(ctx)
}

// yard is a test fixture: one store shared by several Stores.
type yard struct {
	t      *testing.T
	shop   *shop
	sealer *keys.Sealer
	ctx    context.Context
	wg     sync.WaitGroup
}

// inYard runs f with a new yard in simulated time.
func inYard(t *testing.T, f func(y *yard)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		y := &yard{t: t, sealer: must(keys.CreateSealer(filepath.Join(dir, "k")))}
		y.shop = &shop{SQLite: must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))}
		ctx, cancel := context.WithCancel(t.Context())
		y.ctx = ctx
		f(y)
		cancel()
		y.wg.Wait()
		y.shop.Close()
	})
}

func (y *yard) open(name string) *Store {
	b := Open(Config{Store: y.shop, Sealer: y.sealer, Domain: td, Replica: name, Logger: slog.New(slog.NewTextHandler(y.t.Output(), nil))})
	b.Own(func(*Record) {})
	return b
}

// TestD2NothingIsUnsaidByAStart checks that a restarted replica's previous status record stays in effect until the new
// process calls Own.
func TestD2NothingIsUnsaidByAStart(t *testing.T) {
	inYard(t, func(y *yard) {
		first := y.open("a")
		first.Own(func(n *Record) { n.Revoked = many(3, 1) })
		y.run(first)()
		second := Open(first.config)
		b := y.open("b")
		y.run(second)
		y.run(b)
		if sleep(5 * time.Minute); second.Write(y.ctx) != nil || len(b.Others()) != 1 || len(b.Others()[0].Revoked) != 3 || len(second.Others()) != 1 {
			t.Errorf("after the start others have %+v", b.Others())
		}
		second.Own(func(n *Record) { n.Resolved = 3 })
		if sleep(2 * time.Second); len(b.Others()[0].Revoked) != 0 || b.Others()[0].Resolved != 3 {
			t.Errorf("once it knows, others have %+v", b.Others())
		}
	})
}

// run starts a Store and a store watch that wakes it, as a server does. The returned function stops both.
func (y *yard) run(b *Store) (stop func()) {
	ctx, cancel := context.WithCancel(y.ctx)
	var one sync.WaitGroup
	for _, f := range []func(context.Context) error{b.Run, func(ctx context.Context) error { return y.shop.Watch(ctx, b.Wake) }} {
		one.Add(1)
		y.wg.Go(func() {
			defer one.Done()
			if err := f(ctx); err != nil {
				y.t.Error(err)
			}
		})
	}
	return func() { cancel(); one.Wait() }
}

// sleep advances simulated time and waits until all goroutines are blocked.
func sleep(d time.Duration) { time.Sleep(d); synctest.Wait() }

// TestD13RecordsReachAll checks that a change to one replica's status record reaches the other replicas within a
// second, and signals Changed.
func TestD13RecordsReachAll(t *testing.T) {
	inYard(t, func(y *yard) {
		boards := []*Store{y.open("a"), y.open("b"), y.open("c")}
		for _, b := range boards {
			y.run(b)
		}
		sleep(2 * time.Second)
		changed := boards[2].Changed()
		boards[0].Own(func(n *Record) {
			n.LogID = 5
			n.Resolved = 8
			n.Acknowledged = 9
			n.Revoked = many(3, 1)
			// the Store ignores the caller's values for these fields
			n.Replica = "z"
			n.Instance = 1
		})
		sleep(time.Second)
		select {
		case <-changed:
		default:
			t.Error("nobody was told")
		}
		for _, b := range boards[1:] {
			all := b.Others()
			if len(all) != 2 || all[0].Replica != "a" || all[0].LogID != 5 || all[0].Resolved != 8 || len(all[0].Revoked) != 3 || all[0].Format != document.NewestFormat {
				t.Errorf("%s has %+v", b.Replica(), all)
			}
			if err := b.Err(); err != nil || len(b.Rejections()) > 0 {
				t.Error(err, b.Rejections())
			}
		}
	})
}

// narrow is a store that limits status records to 64 KiB.
type narrow struct{ *shop }

func (narrow) StatusRecordLimit() int { return 64 << 10 }

// TestRecordFitsANarrowStore checks that Fit omits and counts the revoked certificates that exceed the store's record
// size limit, and that the rest are written.
func TestRecordFitsANarrowStore(t *testing.T) {
	inYard(t, func(y *yard) {
		a := y.open("a")
		b := y.open("b")
		wide, omitted := a.Fit(many(5000, 3))
		if len(wide) != 5000 || omitted != 0 {
			t.Errorf("%d fit into a note of 1 MiB, %d do not", len(wide), omitted)
		}
		a.config.Store = narrow{y.shop}
		b.config.Store = narrow{y.shop}
		y.run(a)
		y.run(b)
		fit, omitted := a.Fit(many(5000, 3))
		if len(fit) < 2500 || len(fit)+omitted != 5000 {
			t.Fatalf("%d fit into a note of 64 KiB, %d do not", len(fit), omitted)
		}
		a.Own(func(record *Record) {
			record.Checkpoint = strings.Repeat("x", MaxCheckpoint)
			record.Revoked = fit
			record.Omitted = uint64(omitted)
		})
		sleep(2 * time.Second)
		if lies := must(y.shop.SQLite.StatusRecords(y.ctx))["a"]; len(lies) > 64<<10 || len(lies) < 58<<10 {
			t.Errorf("the note has %d bytes", len(lies))
		}
		if all := b.Others(); len(all) != 1 || len(all[0].Revoked) != len(fit) || all[0].Omitted != uint64(omitted) {
			t.Errorf("others read %d notes", len(all))
		}
	})
}

// TestWritesAreFew checks that status writes are rate-limited: about one per second for revocations, one per 10 s for
// checkpoints, and one per minute when nothing changes.
func TestWritesAreFew(t *testing.T) {
	inYard(t, func(y *yard) {
		a := y.open("a")
		b := y.open("b")
		y.run(a)
		stop := y.run(b)
		sleep(2 * time.Second)
		stop() // b's status record stays in the store
		count := func(what string, for_ time.Duration, least, most int64, f func(i int)) {
			t.Helper()
			before := y.shop.puts.Load()
			for i := range int(for_ / (100 * time.Millisecond)) {
				f(i)
				sleep(100 * time.Millisecond)
			}
			if n := y.shop.puts.Load() - before; n < least || n > most {
				t.Errorf("%s: %d writes; want %d to %d", what, n, least, most)
			}
		}
		count("revocations", 10*time.Second, 9, 11, func(i int) { a.Own(func(n *Record) { n.Resolved = uint64(i + 1) }) })
		sleep(time.Minute)
		count("checkpoints", 100*time.Second, 9, 11, func(i int) { a.Own(func(n *Record) { n.Checkpoint = strings.Repeat("x", i) }) })
		sleep(time.Minute)
		count("nothing", 10*time.Minute, 9, 12, func(int) {})
		reads := y.shop.reads.Load()
		sleep(10 * time.Minute)
		if n := y.shop.reads.Load() - reads; n > 80 { // periodic reads, plus one after each write
			t.Errorf("%d reads in ten quiet minutes", n)
		}
	})
}

// TestStoreOutOfReach checks that a Store retries at a limited rate during a store outage, keeps its cached records,
// and writes pending changes once the store is back.
func TestStoreOutOfReach(t *testing.T) {
	inYard(t, func(y *yard) {
		a := y.open("a")
		b := y.open("b")
		y.run(a)
		y.run(b)
		sleep(2 * time.Second)
		y.shop.down.Store(true)
		a.Own(func(n *Record) { n.Resolved = 77 })
		before := y.shop.puts.Load() + y.shop.reads.Load()
		for range 600 {
			a.Wake() // constant wake-ups must not defeat the backoff
			sleep(time.Second)
		}
		if n := y.shop.puts.Load() + y.shop.reads.Load() - before; n < 40 || n > 250 {
			t.Errorf("%d calls of a store that is away, by two replicas in ten minutes", n)
		}
		if read, err := a.Fresh(); !errors.Is(err, errDown) || time.Since(read) < 9*time.Minute {
			t.Errorf("it says %v, read at %s", err, read)
		}
		if err := a.Write(y.ctx); !errors.Is(err, errDown) {
			t.Errorf("writing: %v", err)
		}
		if len(a.Others()) != 1 || len(b.Others()) != 1 || a.Err() != nil {
			t.Error("what was known is not known any more")
		}
		y.shop.down.Store(false)
		sleep(time.Minute)
		if all := b.Others(); len(all) != 1 || all[0].Resolved != 77 {
			t.Errorf("got %+v", all)
		}
		if _, err := a.Fresh(); err != nil {
			t.Error(err)
		}
	})
}

// Two processes with one replica name, such as two pods with one config, both detect the conflict. A restart is not a
// conflict.
func TestTwinIsFound(t *testing.T) {
	inYard(t, func(y *yard) {
		first := y.open("a")
		stop := y.run(first)
		sleep(5 * time.Second)
		stop()
		second := y.open("a")
		y.run(second)
		sleep(10 * time.Minute)
		if err := second.Err(); err != nil {
			t.Fatalf("a restart: %v", err)
		}
		third := y.open("a")
		stop = y.run(third)
		sleep(2 * HeartbeatInterval)
		for name, b := range map[string]*Store{"second": second, "third": third} {
			if err := b.Err(); err == nil || !strings.Contains(err.Error(), "replica a") || !strings.Contains(err.Error(), "state.replica") {
				t.Errorf("%s: %v", name, err)
			}
		}
		stop()
		sleep(twinTime + HeartbeatInterval)
		if err := second.Err(); err != nil {
			t.Errorf("the twin is gone: %v", err)
		}
	})
}

// TestD2RecordsOutliveTheirReplica checks that other replicas keep a replica's last valid status record after it stops,
// even if the stored record is deleted, corrupted or replaced by an older one.
func TestD2RecordsOutliveTheirReplica(t *testing.T) {
	inYard(t, func(y *yard) {
		a := y.open("a")
		b := y.open("b")
		stop := y.run(a)
		y.run(b)
		a.Own(func(n *Record) { n.Revoked = many(3, 1) })
		sleep(2 * time.Second)
		old := must(y.shop.SQLite.StatusRecords(y.ctx))["a"]
		a.Own(func(n *Record) {
			n.Revoked = many(5, 1)
			n.Checkpoint = "last words"
		})
		stop() // stopping flushes the pending write
		sleep(2 * time.Second)
		knows := func(what, rejection string) {
			t.Helper()
			sleep(2 * time.Second)
			if all := b.Others(); len(all) != 1 || len(all[0].Revoked) != 5 || all[0].Checkpoint != "last words" {
				t.Errorf("%s: got %+v", what, all)
			}
			if got := b.Rejections()["a"]; (got != "") != (rejection != "") || !strings.Contains(got, rejection) {
				t.Errorf("%s: it says %q; want %q", what, got, rejection)
			}
		}
		knows("the replica ended", "")
		good := must(y.shop.SQLite.StatusRecords(y.ctx))["a"]
		for _, c := range []struct {
			what, rejection string
			data            []byte
		}{{"put back", "older", old}, {"spoilt", "modified", append([]byte{1}, good...)}, {"another's", "modified", must(y.shop.SQLite.StatusRecords(y.ctx))["b"]}, {"good again", "", good}} {
			if err := y.shop.SQLite.PutStatusRecord(y.ctx, "a", c.data); err != nil {
				t.Fatal(err)
			}
			knows(c.what, c.rejection)
		}
		if err := y.shop.DeleteStatusRecord(y.ctx, "a"); err != nil {
			t.Fatal(err)
		}
		knows("taken away", "missing")
		again := y.open("a") // the next run of the same replica
		again.Own(func(n *Record) { n.Resolved = 4 })
		stop = y.run(again)
		sleep(2 * time.Second)
		if all := b.Others(); len(all) != 1 || all[0].Resolved != 4 || len(b.Rejections()) > 0 {
			t.Errorf("got %+v, %v", all, b.Rejections())
		}
		stop()
		b.Keep(func(name string) bool { return name != "a" })
		if all := b.Others(); len(all) != 1 {
			t.Error("its note lies in the store, and it does not know it")
		}
		if err := y.shop.DeleteStatusRecord(y.ctx, "a"); err != nil {
			t.Fatal(err)
		}
		sleep(2 * time.Second)
		b.Keep(func(name string) bool { return name != "a" })
		if all := b.Others(); len(all) != 0 {
			t.Errorf("forgotten, and there is %+v", all)
		}
	})
}

// TestUnauthenticatedRecords checks that invalid records under unknown names are reported as rejected only while they
// are in the store.
func TestUnauthenticatedRecords(t *testing.T) {
	inYard(t, func(y *yard) {
		b := y.open("b")
		y.run(b)
		for _, name := range []string{"x", "y"} {
			if err := y.shop.SQLite.PutStatusRecord(y.ctx, name, []byte("rubbish")); err != nil {
				t.Fatal(err)
			}
		}
		sleep(2 * time.Second)
		if len(b.Others()) != 0 || len(b.Rejections()) != 2 {
			t.Errorf("%v, %v", b.Others(), b.Rejections())
		}
		for _, name := range []string{"x", "y"} {
			if err := y.shop.DeleteStatusRecord(y.ctx, name); err != nil {
				t.Fatal(err)
			}
		}
		sleep(2 * time.Second)
		if len(b.Rejections()) != 0 {
			t.Error(b.Rejections())
		}
	})
}

// TestD2LostRecordsAreWrittenAgain checks that a replica rewrites its own deleted or corrupt status record, and that
// another replica restores the deleted record of one that is stopped but still registered.
func TestD2LostRecordsAreWrittenAgain(t *testing.T) {
	inYard(t, func(y *yard) {
		a := y.open("a")
		b := y.open("b")
		a.Own(func(n *Record) { n.Revoked = many(3, 1) })
		stop := y.run(a)
		y.run(b)
		b.Keep(func(name string) bool { return name == "a" || name == "b" })
		sleep(2 * time.Second)
		lose := func(what, name string) {
			t.Helper()
			before := must(y.shop.StatusRecords(y.ctx))[name]
			for _, spoil := range []func() error{
				func() error { return y.shop.DeleteStatusRecord(y.ctx, name) },
				func() error { return y.shop.PutStatusRecord(y.ctx, name, before[:len(before)-1]) },
			} {
				if err := spoil(); err != nil {
					t.Fatal(err)
				}
				sleep(5 * time.Second)
				now := must(y.shop.StatusRecords(y.ctx))[name]
				if n, err := decode(now, y.sealer, td, name); err != nil || len(n.Revoked) != 3 {
					t.Errorf("%s: %v, %+v", what, err, n)
				}
				if what == "its replica is gone" {
					break // others do not replace an unreadable record: a newer binary may have written it
				}
			}
			if a.Err() != nil || b.Err() != nil {
				t.Error(a.Err(), b.Err())
			}
		}
		lose("its replica lives", "a")
		stop()
		lose("its replica is gone", "a")
	})
}

// TestD2AnotherLogUnderTheSameName checks that when a replica returns under its name with a new issuance log, the old
// log's revoked certificates are kept in a separate record. Such records are deleted once their certificates have
// expired.
func TestD2AnotherLogUnderTheSameName(t *testing.T) {
	inYard(t, func(y *yard) {
		first := y.open("a")
		first.Own(func(n *Record) {
			n.LogID = 20_000_000
			n.Revoked = many(3, 1)
		})
		stop := y.run(first)
		sleep(2 * time.Second)
		stop()
		second := y.open("a")
		b := y.open("b")
		second.Own(func(n *Record) { n.LogID = 20_000_001 })
		y.run(second)
		y.run(b)
		sleep(2 * time.Second)
		all := b.Others()
		if len(all) != 2 || all[0].LogID != 20_000_001 || len(all[0].Revoked) != 0 || all[1].Replica != HeirName("a", 20_000_000) || all[1].LogID != 20_000_000 || len(all[1].Revoked) != 3 {
			t.Errorf("got %+v", all)
		}
		old := Record{Replica: "a.20000002", LogID: 20_000_002, Seen: time.Now().Add(-ca.LeafTTLLimit - 2*time.Hour), Revoked: many(1, 1)}
		former := Record{Replica: "former", LogID: 20_000_001, Seen: old.Seen} // replica a's record from before a rename
		for _, n := range []Record{old, former} {
			if err := y.shop.PutStatusRecord(y.ctx, n.Replica, must(n.encode(y.sealer, td))); err != nil {
				t.Fatal(err)
			}
		}
		b.Keep(func(name string) bool { return name == "a" || name == "b" })
		sleep(time.Minute)
		if have := must(y.shop.StatusRecords(y.ctx)); len(have) != 3 || have[old.Replica] != nil || have["former"] != nil {
			t.Errorf("%d notes; those of which all has ended should go, and no others", len(have))
		}
		if n := len(HeirName(strings.Repeat("x", store.MaxName), 20_000_000)); n != store.MaxName {
			t.Errorf("a name of %d bytes", n)
		}
	})
}

func TestOnlyTheLastRecordOfAProcessSaysStopped(t *testing.T) {
	inYard(t, func(y *yard) {
		reader := y.open("reader")
		expect := func(when string, want bool) {
			t.Helper()
			sleep(2 * HeartbeatInterval)
			if err := reader.Read(y.ctx); err != nil {
				t.Fatal(err)
			}
			if n := reader.Others()[0]; n.Stopped() != want || len(n.Evidence.Sample) > 0 {
				t.Errorf("%s: %+v", when, n)
			}
		}
		stop := y.run(y.open("a"))
		expect("while it runs", false)
		stop()
		expect("after it has stopped", true)
		y.run(y.open("a"))
		expect("after the next start", false)
	})
}
