// Package storetest provides the contract tests that every store runs against its real engine, and a proxy that can cut
// the connection. Only tests import it.
package storetest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store"
)

// Config says what the suite may expect.
type Config struct {
	// New creates an empty store for one test, and returns a function that opens it. Each call of that function returns
	// another handle on the same store, as another process would have. The suite closes the handles.
	New func(t *testing.T) (open func(t *testing.T) store.Store)
	// Alone is set for a store that one process holds: one handle at a time is opened.
	Alone bool
	// MaxDocument and MaxStatusRecord are the most bytes that the engine takes. Default: store.MaxDocument,
	// store.MaxStatusRecord.
	MaxDocument, MaxStatusRecord int
	// Name is a text that every error must contain, because it names the store. It must be the same for all stores that
	// New creates.
	Name string
	// Cut creates an empty store and opens two handles on it, the first of them through the proxy. It is nil for an
	// engine without connections.
	Cut func(t *testing.T) (over *Proxy, first, second store.Store)
}

// waitTimeout limits the wait for an expected event. A passing test never waits that long.
const waitTimeout = 60 * time.Second

// Run runs the suite.
func Run(t *testing.T, c Config) {
	c.MaxDocument = cmp.Or(c.MaxDocument, store.MaxDocument)
	c.MaxStatusRecord = cmp.Or(c.MaxStatusRecord, store.MaxStatusRecord)
	for _, part := range []struct {
		name string
		run  func(*testing.T, Config)
	}{
		{"document", document}, {"versions", versions}, {"content", content}, {"largest document", largest}, {"reopen", reopen},
		{"many create", manyCreate}, {"many writers", manyWriters}, {"what is confirmed is seen", confirmed},
		{"notes", statusRecords}, {"bounds of notes", boundsOfStatusRecords}, {"many notes", manyStatusRecords},
		{"lease", lease}, {"lease that ends", leaseExpires}, {"lease under contention", leaseContention},
		{"bounds of a lease", boundsOfLease},
		{"watch", watch}, {"slow watcher", slowWatcher}, {"ended context", endedContext}, {"closed", closed}, {"close ends what waits", closeEnds},
		{"cut", cutOff}, {"hang", hang}, {"shards", shards}, {"own changes", ownChanges},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(t, c) })
	}
}

// open returns n handles on a new store. With Config.Alone, they are all the same handle.
func open(t *testing.T, c Config, n int) []store.Store {
	t.Helper()
	opener := c.New(t)
	all := make([]store.Store, n)
	for i := range all {
		if i > 0 && c.Alone {
			all[i] = all[0]
			continue
		}
		s := opener(t)
		t.Cleanup(func() { s.Close() })
		all[i] = s
	}
	return all
}

// must fails the test on an error.
func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// holds fails the test unless a store holds a document as given.
func holds(t *testing.T, s store.Document, version uint64, data []byte) {
	t.Helper()
	got, v, err := s.Load(t.Context())
	if err != nil || v != version || !bytes.Equal(got, data) {
		t.Fatalf("got version %d, %d bytes (%.40q), %v; want version %d, %d bytes (%.40q)", v, len(got), got, err, version, len(data), data)
	}
}

// refused fails the test unless err names the store and wraps want. If want is nil, err must be an error that wraps
// none of the errors that package store defines for callers to test for.
func refused(t *testing.T, c Config, what string, err, want error) {
	t.Helper()
	wanted := want == nil || errors.Is(err, want)
	if err == nil || !strings.Contains(err.Error(), c.Name) || !wanted {
		t.Errorf("%s gave %v; want %v, naming %s", what, err, want, c.Name)
		return
	}
	for _, special := range []error{store.ErrMissing, store.ErrConflict, store.ErrLocked, store.ErrClosed} {
		if want == nil && errors.Is(err, special) {
			t.Errorf("%s gave %v, which is also %q", what, err, special)
		}
	}
}

// eventually waits for a condition.
func eventually(t *testing.T, what string, ok func() (bool, error)) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(10 * time.Millisecond) {
		done, err := ok()
		if done {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within %s; %v", what, waitTimeout, err)
		}
	}
}

// document checks that Create and Replace are compare-and-swap operations, across handles.
func document(t *testing.T, c Config) {
	all := open(t, c, 2)
	s := all[0]
	other := all[1]
	ctx := t.Context()
	_, _, err := s.Load(ctx)
	refused(t, c, "loading from an empty store", err, store.ErrMissing)
	refused(t, c, "replacing nothing", s.Replace(ctx, 1, 2, []byte("x")), store.ErrConflict)
	_, _, err = s.Load(ctx)
	refused(t, c, "loading from a store that is still empty", err, store.ErrMissing)
	must(t, s.Create(ctx, 1, []byte("one")))
	holds(t, other, 1, []byte("one"))
	refused(t, c, "creating twice", other.Create(ctx, 1, []byte("other")), store.ErrConflict)
	refused(t, c, "creating twice, above", other.Create(ctx, 2, []byte("other")), store.ErrConflict)
	must(t, other.Replace(ctx, 1, 2, []byte("two")))
	holds(t, s, 2, []byte("two"))
	refused(t, c, "replacing an old version", s.Replace(ctx, 1, 2, []byte("late")), store.ErrConflict)
	refused(t, c, "replacing an old version, above", s.Replace(ctx, 1, 3, []byte("late")), store.ErrConflict)
	refused(t, c, "replacing a version that is not there yet", s.Replace(ctx, 3, 4, []byte("early")), store.ErrConflict)
	for _, h := range all {
		holds(t, h, 2, []byte("two"))
	}
}

// versions checks that versions must rise and stay in range, and that large ones are stored exactly.
func versions(t *testing.T, c Config) {
	s := open(t, c, 1)[0]
	ctx := t.Context()
	for _, bad := range []uint64{0, store.MaxVersion + 1, 1 << 63, 1<<64 - 1} {
		refused(t, c, fmt.Sprintf("creating version %d", bad), s.Create(ctx, bad, []byte("x")), nil)
	}
	_, _, err := s.Load(ctx)
	refused(t, c, "loading from an empty store", err, store.ErrMissing)
	at := uint64(7)
	must(t, s.Create(ctx, at, documentOf(at)))
	for _, next := range []uint64{8, 1<<32 - 1, 1 << 32, 1<<32 + 1, 5<<32 + 9, 1<<53 + 1, store.MaxVersion - 1, store.MaxVersion} { // 1<<53 + 1: no float holds it
		for _, bad := range []uint64{0, at - 1, at, store.MaxVersion + 1, 1<<64 - 1} {
			refused(t, c, fmt.Sprintf("version %d after %d", bad, at), s.Replace(ctx, at, bad, []byte("x")), nil)
		}
		must(t, s.Replace(ctx, at, next, documentOf(next)))
		at = next
		holds(t, s, at, documentOf(at))
	}
}

// content checks that any bytes are stored unchanged, and that the store shares no buffer with its caller.
func content(t *testing.T, c Config) {
	s := open(t, c, 1)[0]
	ctx := t.Context()
	var each []byte
	for i := range 256 {
		each = append(each, byte(i), 0, byte(255-i))
	}
	own := bytes.Clone(each)
	must(t, s.Create(ctx, 1, own))
	clear(own) // the store must have copied its input
	holds(t, s, 1, each)
	got, _, err := s.Load(ctx)
	must(t, err)
	clear(got) // and its output
	holds(t, s, 1, each)
	for i, data := range [][]byte{{0}, []byte(`\x00`), []byte("\r\n"), []byte("\xff\xfe\x80"), []byte(`'"%s$1`), {}, nil, each} {
		v := uint64(i) + 2
		must(t, s.Replace(ctx, v-1, v, data))
		holds(t, s, v, data)
	}
}

// largest checks the limit on the document's size.
func largest(t *testing.T, c Config) {
	all := open(t, c, 2)
	s := all[0]
	ctx := t.Context()
	data := make([]byte, c.MaxDocument+1)
	x := uint32(1)
	for i := range data { // that no engine can compress
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		data[i] = byte(x >> 11)
	}
	refused(t, c, "creating more than fits", s.Create(ctx, 1, data), nil)
	must(t, s.Create(ctx, 1, data[:c.MaxDocument]))
	holds(t, all[1], 1, data[:c.MaxDocument])
	must(t, s.Replace(ctx, 1, 2, data[1:]))
	holds(t, all[1], 2, data[1:])
	refused(t, c, "replacing by more than fits", s.Replace(ctx, 2, 3, data), nil)
	holds(t, s, 2, data[1:])
}

// reopen checks what a new handle finds after the first one was closed.
func reopen(t *testing.T, c Config) {
	opener := c.New(t)
	ctx := t.Context()
	first := opener(t)
	must(t, first.Create(ctx, 3, []byte("three")))
	must(t, first.PutStatusRecord(ctx, "a", []byte("note")))
	held, _, err := first.Acquire(ctx, "a", time.Minute)
	must(t, err)
	if !held {
		t.Error("a free lease was not given")
	}
	must(t, first.Close())
	again := opener(t)
	defer again.Close()
	holds(t, again, 3, []byte("three"))
	if all, err := again.StatusRecords(ctx); err != nil || len(all) != 1 || string(all["a"]) != "note" {
		t.Errorf("notes: %q, %v", all, err)
	}
	want := "a" // Close does not give it up
	if c.Alone {
		want = "b" // the lease ends with the only process
	}
	if held, by, err := again.Acquire(ctx, "b", time.Minute); held != c.Alone || by != want || err != nil {
		t.Errorf("the lease: %t, by %q, %v; want it by %q", held, by, err, want)
	}
}

// ended runs a call and returns its error, or another error if it has not returned after waitTimeout.
func ended(what string, call func() error) error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	select {
	case err := <-done:
		return err
	case <-time.After(waitTimeout):
		return fmt.Errorf("%s has not ended after %s", what, waitTimeout)
	}
}

// calls returns a call of each method of a Store except Watch and Close, by name.
func calls(s store.Store) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"Load":               func(ctx context.Context) error { _, _, err := s.Load(ctx); return err },
		"Create":             func(ctx context.Context) error { return s.Create(ctx, 1, []byte("x")) },
		"Replace":            func(ctx context.Context) error { return s.Replace(ctx, 1, 2, []byte("x")) },
		"Acquire":            func(ctx context.Context) error { _, _, err := s.Acquire(ctx, "x", time.Minute); return err },
		"GiveUp":             func(ctx context.Context) error { return s.GiveUp(ctx, "x") },
		"PutStatusRecord":    func(ctx context.Context) error { return s.PutStatusRecord(ctx, "x", []byte("x")) },
		"StatusRecords":      func(ctx context.Context) error { _, err := s.StatusRecords(ctx); return err },
		"DeleteStatusRecord": func(ctx context.Context) error { return s.DeleteStatusRecord(ctx, "x") },
	}
}

// atOnce calls f with 0 to n-1 at the same time, and waits for all.
func atOnce(n int, f func(int)) {
	start := make(chan struct{})
	done := make(chan struct{})
	for i := range n {
		go func() {
			<-start
			f(i)
			done <- struct{}{}
		}()
	}
	close(start)
	for range n {
		<-done
	}
}
