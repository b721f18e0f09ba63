package task

import (
	"context"
	"errors"
	"math"
	"reflect"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
)

// Never is the delay of a step that only a signal starts.
const Never time.Duration = math.MaxInt64

// ErrIdle is the result of a step that had nothing to try. An earlier failure ends, but is not logged as recovered.
var ErrIdle = errors.New("nothing to do")

// Signals are sources of change signals, such as notify.Signal.Next. A source and its channel may be nil.
type Signals []func() <-chan struct{}

// Loop says when a step runs. All fields are optional.
type Loop struct {
	// Every is the time from the start of one step to the start of the next. If zero, only signals start a step.
	Every time.Duration
	// Delayed makes the first step wait for Every or a signal. Otherwise it runs at once.
	Delayed bool
	// Wake starts a step with each value. See notify.Wake.
	Wake <-chan struct{}
	// Changed are further signals that start a step. Each source is called before a step, so a change during the step
	// starts another.
	Changed Signals
	// Spacing is the shortest pause after a step, so that a burst of signals starts only one more.
	Spacing time.Duration

	// Retry gives the pause after a failed step. If zero, a failure does not change the schedule.
	Retry backoff.Backoff
	// StrictRetry keeps signals from shortening that pause.
	StrictRetry bool
	// Failure records the result of each step.
	Failure *Failure
}

// Do returns a step that cannot fail.
func Do(f func()) func(context.Context) error {
	return func(context.Context) error {
		f()
		return nil
	}
}

// Run repeats step until ctx is canceled. It returns nil, so that it can end the Run method of a component.
func (l Loop) Run(ctx context.Context, step func(context.Context) error) error {
	return l.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		start := time.Now()
		err := step(ctx)
		return l.restOfPeriod(start), err
	})
}

// RunTimed is like Run for a step that returns the delay until the next one, or Never. Every applies only to a delayed
// first step.
func (l Loop) RunTimed(ctx context.Context, step func(context.Context) (time.Duration, error)) error {
	if l.Delayed {
		await(ctx, l.restOfPeriod(time.Now()), l.signals())
	}
	for ctx.Err() == nil {
		signals := l.signals()
		delay, err := step(ctx)
		if l.Failure != nil {
			l.Failure.Record(ctx, err)
		}
		if err == nil || errors.Is(err, ErrIdle) {
			l.Retry.Reset()
		} else if l.Retry.Initial > 0 {
			delay = l.Retry.Next()
			if l.StrictRetry {
				signals = nil
			}
		}
		if l.Spacing > 0 {
			clock.Sleep(ctx, l.Spacing)
		}
		await(ctx, max(delay, 0)-l.Spacing, signals)
	}
	if l.Failure != nil {
		l.Failure.withdraw(ctx)
	}
	return nil
}

// restOfPeriod returns the time from now until Every has passed since start, or Never.
func (l Loop) restOfPeriod(start time.Time) time.Duration {
	if l.Every == 0 {
		return Never
	}
	return l.Every - time.Since(start)
}

// signals returns the channels that start the next step. It must be called before the present step.
func (l Loop) signals() []reflect.SelectCase {
	all := []reflect.SelectCase{receive(l.Wake)}
	for _, next := range l.Changed {
		if next != nil {
			all = append(all, receive(next()))
		}
	}
	return all
}

// await waits for the delay, a signal or the end of ctx.
func await(ctx context.Context, delay time.Duration, signals []reflect.SelectCase) {
	cases := append(signals, receive(ctx.Done()))
	if delay < Never/2 { // Never, less any spacing, needs no timer
		timer := time.NewTimer(delay)
		defer timer.Stop()
		cases = append(cases, receive(timer.C))
	}
	reflect.Select(cases)
}

func receive[T any](c <-chan T) reflect.SelectCase {
	return reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(c)}
}
