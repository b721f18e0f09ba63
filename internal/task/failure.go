package task

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// Failure follows the results of a repeated operation. It is safe for concurrent use. Without a Logger, it only
// remembers them.
type Failure struct {
	Logger *slog.Logger
	// Message is logged when a failure begins, with the error as "reason". Its form is "PROBLEM" or "PROBLEM; EFFECT".
	Message string
	// Recovered is logged when the failure ends. The default is "task recovered", with the task that PROBLEM names.
	Recovered string
	// Severe logs Message as an error, instead of a warning.
	Severe bool
	// EachReason logs Message again whenever the error's text changes.
	EachReason bool
	// Report adds the failure to the Registry of the context, if there is one.
	Report bool

	mu          sync.Mutex
	err         error
	first, last time.Time // of the failed attempts
}

// Record takes the result of an attempt. An error is ignored once ctx is canceled, since that is its likely cause.
func (f *Failure) Record(ctx context.Context, err error) {
	switch {
	case err == nil:
		if f.end(ctx) {
			f.logRecovery()
		}
	case errors.Is(err, ErrIdle):
		f.end(ctx)
	case ctx.Err() == nil:
		f.fail(ctx, err)
	}
}

// Err returns the error of the last attempt.
func (f *Failure) Err() error { return f.Lasting(0) }

// Lasting returns the error of the last attempt, if all attempts have failed for at least d.
func (f *Failure) Lasting(d time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.first) < d {
		return nil
	}
	return f.err
}

// Since returns the time of the first failed attempt. It is zero if the last attempt did not fail.
func (f *Failure) Since() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.first
}

// fail records a failed attempt, and logs it if it is news.
func (f *Failure) fail(ctx context.Context, err error) {
	f.mu.Lock()
	before := f.err
	f.err = err
	f.last = time.Now()
	if before == nil {
		f.first = f.last
	}
	f.mu.Unlock()
	if r := registryOf(ctx); r != nil && f.Report {
		r.failures.Store(f, nil)
	}
	isNew := before == nil || (f.EachReason && before.Error() != err.Error())
	switch {
	case !isNew || f.Logger == nil:
	case f.Severe:
		f.Logger.Error(f.Message, "reason", err.Error())
	default:
		f.Logger.Warn(f.Message, "reason", err.Error())
	}
}

// end forgets the failure, and reports whether there was one.
func (f *Failure) end(ctx context.Context) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		return false
	}
	f.err = nil
	f.first = time.Time{}
	f.withdraw(ctx)
	return true
}

// withdraw removes the failure from the context's Registry.
func (f *Failure) withdraw(ctx context.Context) {
	if r := registryOf(ctx); r != nil {
		r.failures.Delete(f)
	}
}

func (f *Failure) logRecovery() {
	switch {
	case f.Logger == nil:
	case f.Recovered != "":
		f.Logger.Info(f.Recovered)
	default:
		f.Logger.Info("task recovered", "task", strings.TrimPrefix(f.problem(), "cannot "))
	}
}

// problem returns the PROBLEM part of Message.
func (f *Failure) problem() string {
	problem, _, _ := strings.Cut(f.Message, ";")
	return problem
}

// Registry collects the failures that have Report set. The zero value is ready.
type Registry struct{ failures sync.Map } // the keys are of type *Failure

type registryKey struct{}

// In returns a context whose tasks report to r.
func (r *Registry) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, registryKey{}, r)
}

func registryOf(ctx context.Context) *Registry {
	r, _ := ctx.Value(registryKey{}).(*Registry)
	return r
}

// Lasting returns sorted descriptions of the tasks whose attempts have failed for at least d. A task without an attempt
// during the last d is taken to have ended, and is left out.
func (r *Registry) Lasting(d time.Duration) []string {
	var all []string
	for key := range r.failures.Range {
		f := key.(*Failure)
		f.mu.Lock()
		if f.err != nil && f.last.Sub(f.first) >= d && time.Since(f.last) < d {
			all = append(all, f.problem()+": "+f.err.Error())
		}
		f.mu.Unlock()
	}
	slices.Sort(all)
	return slices.Compact(all)
}
