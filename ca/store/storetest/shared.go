package storetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store"
)

// hasStatusRecords fails the test unless a store has these status records and no others.
func hasStatusRecords(t *testing.T, s store.StatusRecords, want map[string]string) {
	t.Helper()
	all, err := s.StatusRecords(t.Context())
	must(t, err)
	if len(all) != len(want) {
		t.Fatalf("%d notes; want %d", len(all), len(want))
	}
	for name, text := range want {
		if got, ok := all[name]; !ok || string(got) != text {
			t.Errorf("the note of %.40s is %.40q (%t); want %.40q", name, got, ok, text)
		}
	}
}

// statusRecords checks that records are written, replaced and deleted across handles, that the store copies their
// bytes, and that they are independent of the document.
func statusRecords(t *testing.T, c Config) {
	all := open(t, c, 2)
	a := all[0]
	b := all[1]
	ctx := t.Context()
	hasStatusRecords(t, a, nil)
	must(t, a.DeleteStatusRecord(ctx, "a"))
	own := []byte("by a")
	must(t, a.PutStatusRecord(ctx, "a", own))
	clear(own)
	hasStatusRecords(t, b, map[string]string{"a": "by a"})
	must(t, b.PutStatusRecord(ctx, "b", []byte("by b \x00\xff\\x")))
	must(t, a.PutStatusRecord(ctx, "a", []byte("again by a")))
	want := map[string]string{"a": "again by a", "b": "by b \x00\xff\\x"}
	hasStatusRecords(t, a, want)
	hasStatusRecords(t, b, want)
	got, err := a.StatusRecords(ctx)
	must(t, err)
	clear(got["a"])
	hasStatusRecords(t, a, want)
	// They have nothing to do with the document.
	_, _, err = a.Load(ctx)
	refused(t, c, "loading from a store with notes only", err, store.ErrMissing)
	must(t, a.Create(ctx, 1, []byte("one")))
	must(t, b.PutStatusRecord(ctx, "b", nil))
	want["b"] = ""
	hasStatusRecords(t, a, want)
	holds(t, a, 1, []byte("one"))
	for range 2 {
		must(t, a.DeleteStatusRecord(ctx, "b"))
		hasStatusRecords(t, b, map[string]string{"a": "again by a"})
	}
	must(t, a.PutStatusRecord(ctx, "b", []byte("back")))
	hasStatusRecords(t, b, map[string]string{"a": "again by a", "b": "back"})
}

var (
	goodNames = []string{"a", "0", "a-b.c--d", "host-1.example", "xn--a", strings.Repeat("a", store.MaxName), "document", "lease", "note"}
	badNames  = []string{"", "A", "a_b", "-a", "a-", ".a", "a.", "a/b", "../a", "a b", "a\x00", "ä", "%41", strings.Repeat("a", store.MaxName+1)}
)

// boundsOfStatusRecords checks the limits on a record's name and size.
func boundsOfStatusRecords(t *testing.T, c Config) {
	all := open(t, c, 2)
	s := all[0]
	ctx := t.Context()
	want := map[string]string{}
	for _, name := range goodNames {
		must(t, s.PutStatusRecord(ctx, name, []byte("of "+name)))
		want[name] = "of " + name
	}
	for _, name := range badNames {
		refused(t, c, fmt.Sprintf("a note of %q", name), s.PutStatusRecord(ctx, name, []byte("x")), nil)
	}
	largest := bytes.Repeat([]byte("\xff\x00ab"), c.MaxStatusRecord/4+1)[:c.MaxStatusRecord]
	must(t, s.PutStatusRecord(ctx, "a", largest))
	want["a"] = string(largest)
	refused(t, c, "too large a note", s.PutStatusRecord(ctx, "a", append(largest, 0)), nil)
	hasStatusRecords(t, all[1], want)
}

// manyStatusRecords checks concurrent first writes, and the limit on the number of records.
func manyStatusRecords(t *testing.T, c Config) {
	all := open(t, c, 4)
	ctx := context.WithoutCancel(t.Context())
	want := map[string]string{}
	for i := range store.MaxStatusRecords - 2 {
		want[fmt.Sprint("replica-", i)] = fmt.Sprint("note ", i)
	}
	atOnce(len(all), func(w int) {
		for i := w; i < store.MaxStatusRecords-2; i += len(all) {
			put := func() error {
				return all[w].PutStatusRecord(ctx, fmt.Sprint("replica-", i), fmt.Append(nil, "note ", i))
			}
			err := put()
			// On a slow machine, a writer can lose every conflict until its call times out. Replicas retry too.
			for tries := 0; errors.Is(err, context.DeadlineExceeded) && tries < 5; tries++ {
				err = put()
			}
			if err != nil {
				t.Error(err)
			}
		}
	})
	hasStatusRecords(t, all[0], want)
	for _, name := range []string{"last-1", "last-2"} {
		must(t, all[0].PutStatusRecord(ctx, name, []byte(name)))
		want[name] = name
	}
	refused(t, c, "one note too many", all[1].PutStatusRecord(ctx, "one-more", []byte("x")), nil)
	must(t, all[1].PutStatusRecord(ctx, "replica-7", []byte("again"))) // an update adds no record
	want["replica-7"] = "again"
	hasStatusRecords(t, all[2], want)
	must(t, all[2].DeleteStatusRecord(ctx, "replica-8"))
	delete(want, "replica-8")
	must(t, all[3].PutStatusRecord(ctx, "one-more", []byte("x")))
	want["one-more"] = "x"
	hasStatusRecords(t, all[0], want)
}

// holding calls Acquire for holder, and fails the test unless wantBy then has the lease.
func holding(t *testing.T, s store.Lease, holder string, lifetime time.Duration, wantBy string) {
	t.Helper()
	held, by, err := s.Acquire(t.Context(), holder, lifetime)
	must(t, err)
	if held != (wantBy == holder) || by != wantBy {
		t.Fatalf("%s asked and got %t, held by %q; want %q", holder, held, by, wantBy)
	}
}

// lease checks that the lease has one holder at a time, and that only the holder can release it.
func lease(t *testing.T, c Config) {
	all := open(t, c, 2)
	a := all[0]
	b := all[1]
	ctx := t.Context()
	must(t, a.GiveUp(ctx, "a")) // the lease is free
	holding(t, a, "a", time.Minute, "a")
	holding(t, b, "b", time.Minute, "a")
	holding(t, a, "a", time.Minute, "a")
	must(t, b.GiveUp(ctx, "b")) // b is not the holder
	holding(t, b, "b", time.Minute, "a")
	must(t, a.GiveUp(ctx, "a"))
	must(t, a.GiveUp(ctx, "a"))
	holding(t, b, "b", time.Minute, "b") // at once
	holding(t, a, "a", time.Minute, "b")
	// The lease belongs to a name, not to a handle, so a replica still has it after a restart.
	holding(t, a, "b", time.Minute, "b")
	must(t, b.GiveUp(ctx, "b"))
	for _, name := range goodNames {
		holding(t, a, name, time.Minute, name)
		must(t, b.GiveUp(ctx, name))
	}
}

// leaseExpires checks that another holder gets a lease that is not renewed, but not before it has expired, and that a
// lease that is renewed stays with its holder.
func leaseExpires(t *testing.T, c Config) {
	all := open(t, c, 2)
	a := all[0]
	b := all[1]
	const lifetime = time.Second
	began := time.Now()
	holding(t, a, "a", time.Minute, "a")
	holding(t, a, "a", lifetime, "a") // a renewal may also shorten the lease
	eventually(t, "b has the lease", func() (bool, error) {
		held, by, err := b.Acquire(t.Context(), "b", time.Minute)
		if err == nil && !held && by != "a" {
			t.Fatalf("it is held by %q", by)
		}
		return held, err
	})
	if took := time.Since(began); took < lifetime {
		t.Errorf("b took over after %s", took)
	}
	holding(t, a, "a", lifetime, "b")
	must(t, a.GiveUp(t.Context(), "a")) // a is no longer the holder
	holding(t, a, "a", lifetime, "b")
	must(t, b.GiveUp(t.Context(), "b"))

	holding(t, a, "a", lifetime, "a")
	holding(t, a, "a", time.Minute, "a")
	for end := time.Now().Add(lifetime + lifetime/2); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		holding(t, b, "b", time.Minute, "a")
	}
}

// leaseContention checks that exactly one of many concurrent callers gets the lease, and that the others learn who.
func leaseContention(t *testing.T, c Config) {
	const askers = 12
	all := open(t, c, 4)
	ctx := context.WithoutCancel(t.Context())
	for round := range 4 {
		var mu sync.Mutex
		winners := map[string]bool{}
		told := map[string]bool{}
		atOnce(askers, func(i int) {
			name := fmt.Sprint("asker-", i)
			held, by, err := all[i%len(all)].Acquire(ctx, name, time.Minute)
			if err != nil {
				t.Error(err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if told[by] = true; held {
				winners[name] = true
			}
		})
		if len(winners) != 1 || !maps.Equal(winners, told) {
			t.Fatalf("round %d: held by %v; told was %v", round, winners, told)
		}
		for name := range winners {
			if round%2 == 0 {
				must(t, all[0].GiveUp(ctx, name))
				continue
			}
			// In odd rounds, let the lease expire instead.
			holding(t, all[0], name, time.Second, name)
			eventually(t, "the lease is free", func() (bool, error) {
				held, _, err := all[1].Acquire(ctx, "next", time.Second)
				return held, err
			})
			must(t, all[1].GiveUp(ctx, "next"))
		}
	}
}

// boundsOfLease checks the limits on the holder's name and on the lease's duration.
func boundsOfLease(t *testing.T, c Config) {
	s := open(t, c, 1)[0]
	ctx := t.Context()
	for _, name := range badNames {
		_, _, err := s.Acquire(ctx, name, time.Minute)
		refused(t, c, fmt.Sprintf("a lease for %q", name), err, nil)
	}
	for _, lifetime := range []time.Duration{-time.Minute, 0, time.Millisecond, time.Second - 1, time.Minute + 1,
		time.Hour, 1<<63 - 1} {
		_, _, err := s.Acquire(ctx, "a", lifetime)
		refused(t, c, fmt.Sprintf("a lease of %s", lifetime), err, nil)
	}
	holding(t, s, "b", time.Minute, "b") // the lease did not move
}
