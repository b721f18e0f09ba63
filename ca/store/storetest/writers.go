package storetest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/clock"
)

// documentOf returns a document that repeats its version throughout, so that a mix of two documents is detected.
func documentOf(version uint64) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "version %020d;", version), 100+int(version%7)*400)
}

// manyCreate checks that exactly one of many concurrent calls of Create succeeds.
func manyCreate(t *testing.T, c Config) {
	all := open(t, c, 4)
	var mu sync.Mutex
	won := map[string]bool{}
	atOnce(12, func(i int) {
		text := fmt.Sprint("by ", i)
		switch err := all[i%len(all)].Create(context.WithoutCancel(t.Context()), uint64(i)+1, []byte(text)); {
		case err == nil:
			mu.Lock()
			won[text] = true
			mu.Unlock()
		case !errors.Is(err, store.ErrConflict):
			t.Error(err)
		}
	})
	if len(won) != 1 {
		t.Fatalf("%d created the document", len(won))
	}
	for _, s := range all {
		if data, v, err := s.Load(t.Context()); err != nil || !won[string(data)] || string(data) != fmt.Sprint("by ", v-1) {
			t.Errorf("version %d: %q, %v; %v won", v, data, err, won)
		}
	}
}

// entry is what a writer adds to the document: its Nth entry, with the version that the addition creates.
type entry struct {
	Writer, N int
	Version   uint64
}

// History detects lost updates. Writers append entries to a document, which is a JSON array and must start as [], and
// Check compares the result with the writes that were confirmed.
type History struct {
	// Patient is set if calls may fail for a while. A writer then retries until its context ends, and checks whether
	// the failed write has taken effect.
	Patient bool

	mu   sync.Mutex
	told []entry // the entries whose writes were confirmed
}

// Write adds n entries by compare-and-swap, as often as it takes.
func (h *History) Write(ctx context.Context, s store.Document, writer, n int) error {
	for i := 0; i < n; {
		err := h.add(ctx, s, writer, i)
		switch {
		case err == nil:
			i++
		case errors.Is(err, store.ErrConflict): // try again
		case !h.Patient || ctx.Err() != nil:
			return err
		default:
			if !clock.Sleep(ctx, 10*time.Millisecond) {
				return err
			}
		}
	}
	return nil
}

// add appends a writer's nth entry, unless an earlier attempt with an unknown outcome has already done so.
func (h *History) add(ctx context.Context, s store.Document, writer, n int) error {
	data, v, err := s.Load(ctx)
	if err != nil {
		return err
	}
	all, err := entries(data, v)
	if err != nil {
		return err
	}
	for _, e := range all {
		if e.Writer == writer && e.N == n {
			h.confirm(e)
			return nil
		}
	}
	added := entry{writer, n, v + 1}
	if data, err = json.Marshal(append(all, added)); err != nil {
		return err
	}
	if err := s.Replace(ctx, v, v+1, data); err != nil {
		return err
	}
	h.confirm(added)
	return nil
}

func (h *History) confirm(e entry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.told = append(h.told, e)
}

// entries decodes a document, and checks that its last entry has the document's version.
func entries(data []byte, version uint64) (all []entry, err error) {
	if err := json.Unmarshal(data, &all); err != nil {
		return nil, fmt.Errorf("version %d: %w", version, err)
	}
	if len(all) > 0 && all[len(all)-1].Version != version {
		return nil, fmt.Errorf("version %d ends with %+v", version, all[len(all)-1])
	}
	return all, nil
}

// Check returns an error unless the document has one entry for each version after first, no entry twice, and every
// entry that was confirmed.
func (h *History) Check(ctx context.Context, s store.Document, first uint64) error {
	data, v, err := s.Load(ctx)
	if err != nil {
		return err
	}
	all, err := entries(data, v)
	if err != nil {
		return err
	}
	var wrong []error
	if want := first + uint64(len(all)); v != want {
		wrong = append(wrong, fmt.Errorf("%d entries since version %d, at version %d", len(all), first, v))
	}
	at := map[uint64]entry{}
	seen := map[[2]int]bool{}
	for i, e := range all {
		if seen[[2]int{e.Writer, e.N}] {
			wrong = append(wrong, fmt.Errorf("%+v is there twice", e))
		}
		seen[[2]int{e.Writer, e.N}] = true
		if e.Version != first+1+uint64(i) {
			wrong = append(wrong, fmt.Errorf("entry %d is %+v", i, e))
		}
		at[e.Version] = e
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range h.told {
		if at[e.Version] != e {
			wrong = append(wrong, fmt.Errorf("%+v was confirmed, and version %d was made by %+v", e, e.Version, at[e.Version]))
		}
	}
	return errors.Join(wrong...)
}

// Confirmed returns how many changes were confirmed.
func (h *History) Confirmed() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.told)
}

// manyWriters checks that concurrent writers lose no update.
func manyWriters(t *testing.T, c Config) {
	const writers, each = 8, 12
	all := open(t, c, 4)
	must(t, all[0].Create(t.Context(), 1<<32, []byte("[]")))
	var h History
	atOnce(writers, func(i int) {
		if err := h.Write(context.WithoutCancel(t.Context()), all[i%len(all)], i, each); err != nil {
			t.Error(err)
		}
	})
	if n := h.Confirmed(); n != writers*each {
		t.Errorf("%d changes were confirmed", n)
	}
	for _, s := range all {
		if err := h.Check(t.Context(), s, 1<<32); err != nil {
			t.Error(err)
		}
	}
}

// confirmed checks that a load after a confirmed change, through any handle, returns that version or a later one, and
// never a mix of two.
func confirmed(t *testing.T, c Config) {
	all := open(t, c, 4)
	const last = 60
	must(t, all[0].Create(t.Context(), 1, documentOf(1)))
	var mu sync.Mutex
	known := uint64(1)
	atOnce(len(all), func(i int) {
		for ctx := context.WithoutCancel(t.Context()); ; {
			mu.Lock()
			before := known
			mu.Unlock()
			data, v, err := all[i].Load(ctx)
			if err != nil || v < before || !bytes.Equal(data, documentOf(v)) {
				t.Errorf("version %d, %d bytes (%.40q), %v; version %d had been confirmed", v, len(data), data, err, before)
				return
			}
			if v == last {
				return
			}
			if i > 1 { // these handles only read
				continue
			}
			if err := all[i].Replace(ctx, v, v+1, documentOf(v+1)); err == nil {
				mu.Lock()
				known = max(known, v+1)
				mu.Unlock()
			} else if !errors.Is(err, store.ErrConflict) {
				t.Error(err)
				return
			}
		}
	})
}
