package task

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/notify"
)

var errFull = errors.New("disk full")

func TestWhenStepsStart(t *testing.T) {
	const s = time.Second
	retry := backoff.Backoff{Initial: s, Max: 4 * s}
	for name, c := range map[string]struct {
		loop    Loop
		takes   time.Duration
		results []error
		changes []time.Duration // pauses before each change
		want    []int           // seconds, within the first 20
	}{
		"periodic, however long the step takes": {loop: Loop{Every: 7 * s}, takes: 2 * s, want: []int{0, 7, 14}},
		"delayed":                               {loop: Loop{Every: 7 * s, Delayed: true}, want: []int{7, 14}},
		"only on changes":                       {changes: []time.Duration{3 * s, 5 * s}, want: []int{0, 3, 8}},
		"a change during the step":              {takes: 2 * s, changes: []time.Duration{s}, want: []int{0, 2}},
		"a burst of changes":                    {loop: Loop{Spacing: 5 * s}, changes: []time.Duration{s, s}, want: []int{0, 5}},
		"spacing is part of the period":         {loop: Loop{Every: 7 * s, Spacing: 5 * s}, want: []int{0, 7, 14}},
		"a failure without Retry":               {loop: Loop{Every: 9 * s}, results: []error{errFull}, want: []int{0, 9, 18}},
		"idle is no failure":                    {loop: Loop{Retry: retry}, results: []error{ErrIdle}, want: []int{0}},
		"backoff starts over after a success": {
			loop: Loop{Every: 6 * s, Retry: retry}, results: []error{errFull, errFull, errFull, errFull, nil, errFull},
			want: []int{0, 1, 3, 7, 11, 17, 18},
		},
		"a change shortens the backoff": {
			loop: Loop{Retry: backoff.Backoff{Initial: 9 * s, Max: 9 * s}}, results: []error{errFull},
			changes: []time.Duration{s}, want: []int{0, 1},
		},
		"unless it is strict": {
			loop: Loop{Retry: backoff.Backoff{Initial: 9 * s, Max: 9 * s}, StrictRetry: true}, results: []error{errFull},
			changes: []time.Duration{s}, want: []int{0, 9},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 20*s)
				defer cancel()
				var changed notify.Signal
				go func() {
					for _, pause := range c.changes {
						time.Sleep(pause)
						changed.Notify()
					}
				}()
				c.loop.Changed = Signals{nil, changed.Next}
				start := time.Now()
				var got []int
				c.loop.Run(ctx, func(context.Context) error {
					got = append(got, int(time.Since(start)/s))
					time.Sleep(c.takes)
					if len(got) > len(c.results) {
						return nil
					}
					return c.results[len(got)-1]
				})
				if !slices.Equal(got, c.want) {
					t.Errorf("steps at %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestATimedStepRunsWhenItIsDueOrWoken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		wake := make(chan struct{}, 1)
		time.AfterFunc(time.Minute, func() { notify.Wake(wake) })
		delays := []time.Duration{3 * time.Second, -time.Second, Never, Never}
		start := time.Now()
		var got []time.Duration
		Loop{Wake: wake}.RunTimed(ctx, func(context.Context) (time.Duration, error) {
			got = append(got, time.Since(start))
			return delays[len(got)-1], nil
		})
		if want := []time.Duration{0, 3 * time.Second, 3 * time.Second, time.Minute}; !slices.Equal(got, want) {
			t.Errorf("steps at %v, want %v", got, want)
		}
	})
}

func logTo(out *strings.Builder) *slog.Logger {
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
}

func TestAFailureAndItsRecoveryAreLoggedOnce(t *testing.T) {
	const (
		full      = `level=WARN msg="cannot save; retrying" reason="disk full"` + "\n"
		gone      = `level=WARN msg="cannot save; retrying" reason="disk gone"` + "\n"
		recovered = `level=INFO msg="task recovered" task=save` + "\n"
	)
	for eachReason, want := range map[bool]string{false: full + recovered + full, true: full + gone + recovered + full} {
		var out strings.Builder
		f := Failure{Logger: logTo(&out), Message: "cannot save; retrying", EachReason: eachReason}
		for _, err := range []error{nil, errFull, errFull, errors.New("disk gone"), nil, nil, errFull, ErrIdle, nil} {
			f.Record(t.Context(), err)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		f.Record(ended, ended.Err())
		if out.String() != want || f.Err() != nil {
			t.Errorf("EachReason=%v: error %v, and the log\n%swant\n%s", eachReason, f.Err(), &out, want)
		}
	}
}

func TestOnlyALastingFailureThatOptsInIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var registry Registry
		ctx, cancel := context.WithCancel(registry.In(t.Context()))
		var running sync.WaitGroup
		quiet := &Failure{Message: "cannot reach the peer"}
		for _, f := range []*Failure{quiet, {Message: "cannot save; retrying", Report: true}} {
			running.Go(func() {
				Loop{Every: time.Second, Failure: f}.Run(ctx, func(context.Context) error { return errFull })
			})
		}
		once := Failure{Message: "cannot start", Report: true}
		once.Record(ctx, errFull)
		expect := func(when string, want ...string) {
			t.Helper()
			synctest.Wait()
			if got := registry.Lasting(time.Minute); !slices.Equal(got, want) {
				t.Errorf("%s: %q, want %q", when, got, want)
			}
		}
		time.Sleep(59 * time.Second)
		expect("early")
		if quiet.Lasting(time.Minute) != nil || quiet.Err() == nil || time.Since(quiet.Since()) != 59*time.Second {
			t.Errorf("after 59 s: error %v since %v", quiet.Err(), quiet.Since())
		}
		time.Sleep(time.Second)
		expect("after a minute", "cannot save: disk full")
		cancel()
		running.Wait()
		expect("after the loop's end")
	})
}

func TestAPollerKeepsTheLastGoodContent(t *testing.T) {
	type poll struct{ file, current, failure string }
	for confirm, polls := range map[bool][]poll{
		false: {
			{"a", "a", ""}, {"b", "b", ""}, {"", "b", "empty"}, {"refused", "b", "refused"}, {"refused", "b", "refused"},
			{"b", "b", ""}, {"c", "c", ""},
		},
		true: {{"half", "a", ""}, {"b", "a", ""}, {"", "a", "empty"}, {"b", "a", ""}, {"b", "b", ""}, {"c", "b", ""}, {"c", "c", ""}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			file := "a"
			var applied []string
			p := &Poller[string]{
				Every: time.Second, Confirm: confirm, Equal: func(a, b string) bool { return a == b },
				Read: func() (string, error) {
					mu.Lock()
					defer mu.Unlock()
					if file == "" {
						return "", errors.New("empty")
					}
					return file, nil
				},
				Apply: func(content string) error {
					if content == "refused" {
						return errors.New("refused")
					}
					applied = append(applied, content)
					return nil
				},
			}
			if err := p.Load(); err != nil {
				t.Fatal(err)
			}
			go p.Run(t.Context())
			for i, want := range polls {
				mu.Lock()
				file = want.file
				mu.Unlock()
				time.Sleep(time.Second)
				synctest.Wait()
				got := poll{file: want.file, current: p.Current()}
				if err := p.Failure.Err(); err != nil {
					got.failure = err.Error()
				}
				if got != want {
					t.Errorf("Confirm=%v, poll %d: %+v, want %+v", confirm, i, got, want)
				}
			}
			if !slices.Equal(applied, []string{"b", "c"}) {
				t.Errorf("Confirm=%v: applied %q", confirm, applied)
			}
		})
	}
}
