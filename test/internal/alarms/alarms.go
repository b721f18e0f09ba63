// Package alarms polls `chancery status` during a lifecycle test, and fails the test for each false alarm.
package alarms

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// Arguments follow the name of the program in the shell command of a poll. The exit code says nothing more.
const Arguments = " status -o json 2>/dev/null || true"

type finding struct{ ID, Severity, Subject, Problem string }

// report is the output of `status -o json`.
type report struct {
	Findings     []finding
	Installation *struct {
		Workloads *struct{ Current int } // nil if no replica has answered
	}
}

// step is a part of the test, and its alarms.
type step struct {
	name   string
	faults *regexp.Regexp    // may be nil
	first  map[string]string // the first false alarm with each ID that is not reported yet
	alarms map[string]int    // their number
}

// Watch holds the results of the polls. It is safe for concurrent use.
type Watch struct {
	only []string // if any, no other ID is an alarm

	mu    sync.Mutex
	steps []*step // the last is in progress

	polls, answers, counts  int // counts are the answers that count workloads
	trueAlarms, falseAlarms int
	current                 int // in the last count
}

// Start calls status until the test ends, with a pause between the calls. status returns the output of a command with
// Arguments. It runs beside the test. Every finding is an alarm, and so is a poll without a report, unless only lists
// the IDs that count.
func Start(t *testing.T, pause time.Duration, status func() (string, error), only ...string) *Watch {
	w := &Watch{only: only}
	w.Begin("before the first step", "")
	var polling sync.WaitGroup
	polling.Go(func() { w.run(t.Context(), pause, status) })
	t.Cleanup(func() {
		polling.Wait()
		w.Report(t)
		t.Logf("polled the status %d times: %d answers, %d with a count of workloads (at last %d current), "+
			"%d true alarms and %d false ones", w.polls, w.answers, w.counts, w.current, w.trueAlarms, w.falseAlarms)
	})
	return w
}

func (w *Watch) run(ctx context.Context, pause time.Duration, status func() (string, error)) {
	for clock.Sleep(ctx, pause) {
		w.mu.Lock()
		during := w.steps[len(w.steps)-1]
		w.polls++
		w.mu.Unlock()
		var r report
		if out, err := status(); err != nil || json.Unmarshal([]byte(out), &r) != nil {
			r.Findings = []finding{{ID: "no-report", Problem: fmt.Sprint(out, err)}}
		}
		w.record(during, r)
	}
}

func (w *Watch) record(during *step, r report) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.Installation != nil {
		w.answers++
	}
	if r.Installation != nil && r.Installation.Workloads != nil {
		w.counts++
		w.current = r.Installation.Workloads.Current
	}
	for _, f := range r.Findings {
		if len(w.only) > 0 && !slices.Contains(w.only, f.ID) {
			continue
		}
		text := f.ID + " " + f.Subject + " " + f.Problem
		if during.faults != nil && during.faults.MatchString(text) {
			w.trueAlarms++
			continue
		}
		if during.alarms[f.ID] == 0 {
			during.first[f.ID] = fmt.Sprintf("%s %s %s", time.Now().UTC().Format(time.TimeOnly), f.Severity, text)
		}
		during.alarms[f.ID]++
		w.falseAlarms++
	}
}

// Begin starts a step. If the test itself breaks something in it, faults is a pattern for the ID, subject and problem
// of the findings about that.
func (w *Watch) Begin(name, faults string) {
	s := &step{name: name, first: map[string]string{}, alarms: map[string]int{}}
	if faults != "" {
		s.faults = regexp.MustCompile(faults)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.steps = append(w.steps, s)
}

// Report fails a test for the false alarms since the last call.
func (w *Watch) Report(t testing.TB) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.steps {
		for id, n := range s.alarms {
			t.Errorf("%s: status raised %d false alarms, the first at %s", s.name, n, s.first[id])
		}
		clear(s.alarms)
	}
}

// Counts returns an error unless the last poll with a count found at least this many workloads with a current SVID.
func (w *Watch) Counts(workloads int) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current < workloads {
		return fmt.Errorf("status counts %d current workloads; want at least %d", w.current, workloads)
	}
	return nil
}
