package storetest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/collect"
)

// rowsOf parses KEY=VALUE, and KEY for a deletion.
func rowsOf(text string) (rows []store.Row) {
	for field := range strings.FieldsSeq(text) {
		key, value, ok := strings.Cut(field, "=")
		if rows = append(rows, store.Row{Key: key}); ok {
			rows[len(rows)-1].Value = []byte(value)
		}
	}
	return rows
}

// shards checks compare-and-swap, both forms of a write, and the limits. It skips an engine without rows.
func shards(t *testing.T, c Config) {
	all := open(t, c, 2)
	a, ok := all[0].(store.Rows)
	if !ok {
		t.Skip("the store has no rows")
	}
	b := store.RowsOf(all[1])
	ctx := t.Context()
	if err := a.PrepareRows(ctx); err != nil {
		t.Fatal(err)
	}
	expect := func(shard int, stamp, want string) {
		t.Helper()
		rows, err := b.LoadShard(ctx, shard)
		got := collect.Map(rows, func(r store.Row) string { return fmt.Sprintf("%s=%s", r.Key, r.Value) })
		slices.Sort(got)
		has, stampErr := b.ShardStamp(ctx, shard)
		if err = errors.Join(err, stampErr); err != nil || has != stamp || strings.Join(got, " ") != want {
			t.Fatalf("shard %d has %.80q with stamp %q, %v; want %.80q with %q", shard, got, has, err, want, stamp)
		}
	}
	stamps := []string{""}
	// Each step has the shard's new rows and, optionally, the same write as a list of changes.
	for _, step := range [][2]string{{"a=1 b=2"}, {"a=3 c=4", "a=3 b c=4 x"}, {"a=3 c=4"}, {"d=5"}, {""}} {
		w := store.ShardWrite{Shard: 1, Stamp: stamps[len(stamps)-1], Rows: rowsOf(step[0]), Changes: rowsOf(step[1])}
		stamp, err := a.WriteShard(ctx, w)
		if err != nil || slices.Contains(stamps, stamp) {
			t.Fatalf("writing %q: stamp %q after %q, %v", step, stamp, stamps, err)
		}
		stamps = append(stamps, stamp)
		w.Rows = rowsOf("stale=1")
		w.Changes = nil
		if _, err := b.WriteShard(ctx, w); !errors.Is(err, store.ErrConflict) {
			t.Fatalf("a write with an old stamp: %v", err)
		}
		expect(1, stamp, step[0])
	}
	expect(0, "", "")

	var wg sync.WaitGroup
	var winners atomic.Int32
	for i := range 6 {
		wg.Go(func() {
			_, err := store.RowsOf(all[i%2]).WriteShard(ctx, store.ShardWrite{Shard: 2, Rows: rowsOf(fmt.Sprint(i, "=1"))})
			if err == nil {
				winners.Add(1)
			} else if !errors.Is(err, store.ErrConflict) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if rows, err := b.LoadShard(ctx, 2); winners.Load() != 1 || len(rows) != 1 {
		t.Errorf("%d writers created one shard, which has %d rows: %v", winners.Load(), len(rows), err)
	}

	full := store.Row{Key: "k"}
	full.Value = make([]byte, store.MaxShard-full.Size())
	rand.Read(full.Value)
	w := store.ShardWrite{Shard: store.MaxShards - 1, Rows: []store.Row{full}}
	stamp, err := a.WriteShard(ctx, w)
	if err != nil {
		t.Fatal(err)
	}
	w.Stamp = stamp
	w.Rows = append(w.Rows, rowsOf("a=1")...)
	if _, err := a.WriteShard(ctx, w); !errors.Is(err, store.ErrShardTooLarge) {
		t.Errorf("a shard that is too large: %v", err)
	}
	expect(w.Shard, stamp, "k="+string(full.Value))
}
