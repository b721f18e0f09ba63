package events

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// countingRecorder runs a Recorder, and counts its writes by namespace.
type countingRecorder struct {
	mu      sync.Mutex
	notices []Notice
	standby bool
	writes  map[string]int
	logged  int
}

func start(t *testing.T, notices ...Notice) *countingRecorder {
	w := &countingRecorder{notices: notices, writes: map[string]int{}}
	create := func(_ context.Context, n Notice) error {
		if w.change(func() { w.writes[n.Namespace]++ }); n.Namespace == "terminating" {
			return errors.New("refused")
		}
		return nil
	}
	go newRecorder(create,
		func() (all []Notice) { w.change(func() { all = w.notices }); return all },
		func() (is bool) { w.change(func() { is = !w.standby }); return is },
		slog.New(slog.NewTextHandler(w, nil))).Run(t.Context())
	return w
}

// Write counts the lines of the log.
func (w *countingRecorder) Write(line []byte) (int, error) {
	w.change(func() { w.logged++ })
	return len(line), nil
}

func (w *countingRecorder) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *countingRecorder) after(d time.Duration, namespace string) (n int) {
	time.Sleep(d)
	synctest.Wait()
	w.change(func() { n = w.writes[namespace] })
	return n
}

func TestAProblemIsWrittenOnceAndRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t, Notice{Namespace: "n", Message: "a"}, Notice{Namespace: "terminating"})
		expect := func(d time.Duration, want int) {
			t.Helper()
			if got := w.after(d, "n"); got != want {
				t.Fatalf("%d writes, want %d", got, want)
			}
		}
		expect(renewInterval-time.Minute, 1)
		var logged int
		w.change(func() { logged = w.logged })
		if tries := w.after(0, "terminating"); tries < 2 || logged != 1 {
			t.Errorf("a failing write was tried %d times and logged %d times", tries, logged)
		}
		expect(2*time.Minute, 2)
		w.change(func() { w.notices = []Notice{{Namespace: "n", Message: "b"}} })
		expect(time.Minute, 3)
		w.change(func() { w.standby = true })
		expect(time.Hour, 3)
	})
}

func TestOneNamespaceCannotTakeAllEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flood []Notice
		for i := range 200 {
			flood = append(flood, Notice{Namespace: "a", Name: fmt.Sprint(i)})
		}
		w := start(t, append(flood, Notice{Namespace: "bank"})...)
		if w.after(pollInterval+time.Second, "bank") != 1 || w.after(0, "a") > 2*clusterRate {
			t.Errorf("at first: %v", w.writes)
		}
		if n := w.after(time.Minute, "a"); n < namespaceBurst || n > namespaceBurst+13 {
			t.Errorf("%d writes in the first minute", n)
		}
	})
}
