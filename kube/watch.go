package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// ErrNotListed means that the first list has not completed. It is normal right after startup.
var ErrNotListed = errors.New("not listed yet")

// Watch lists and watches one resource and passes the objects to its callbacks, one call at a time. It caches nothing,
// retries forever, and logs once when it starts failing and once when it recovers.
type Watch struct {
	Client    rest.Interface
	Scheme    *runtime.Scheme
	Resource  string
	Namespace string         // empty for all
	Fields    string         // field selector; empty for all
	Object    runtime.Object // an empty object of the resource
	// List returns an empty list of the resource. If it is nil, the watch only signals changes and needs no list
	// permission: Put and Drop receive metadata, and Replace is called with nil whenever a watch opens.
	List func() runtime.Object
	// Trim reduces an object to what the callbacks need, so that a list is never in memory in full. The result must
	// not point into its argument's struct. Trim may be given its own result. Optional.
	Trim func(runtime.Object) runtime.Object
	// ListTrim returns a function that precedes Trim for the objects of one list, and may keep state to bound the list
	// as a whole. Optional.
	ListTrim func() func(runtime.Object) runtime.Object

	// Put receives added and changed objects, Drop deleted ones. Replace receives all objects, at the start and
	// whenever changes may have been missed.
	Put, Drop func(runtime.Object)
	Replace   func([]runtime.Object)
	// Version receives the resourceVersion after each event and bookmark, and just before Replace (listed). Optional.
	Version func(version string, listed bool)
	// Hint receives each failure and may add a remedy to it. Optional.
	Hint func(error) error

	Logger *slog.Logger

	working func()       // optional; called at the first list of a run and whenever a watch is established, with mu held
	updated func(*Watch) // optional; called after each change of the state, with mu held
	shared  *sharedWatch // optional; makes the requests, and never calls Version

	optional bool // see Optional

	mu      sync.Mutex // guards the rest
	failing error
	since   time.Time // when failing became non-nil
	synced  bool      // the first list has completed
	open    bool      // a watch is delivering changes
	current time.Time // when the callbacks were last known to be up to date, if not open
}

// Err returns the current failure, or ErrNotListed before the first list. It is nil while the watch works.
func (w *Watch) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.failing != nil:
		return w.failing
	case !w.synced:
		return fmt.Errorf("%s: %w", w.Resource, ErrNotListed)
	}
	return nil
}

// Failing returns the current failure, if any, and when the failures began.
func (w *Watch) Failing() (since time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.since, w.failing
}

// Lag returns for how long changes may have been missed, which is zero while a watch is open.
func (w *Watch) Lag(now time.Time) (lag time.Duration, listed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open {
		return 0, w.synced
	}
	return now.Sub(w.current), w.synced
}

// Run watches until ctx is canceled. No callback is called after it returns. It may then be called again.
func (w *Watch) Run(ctx context.Context) {
	running.Store(w, nil)
	defer running.Delete(w)
	r := &run{w: w, ctx: ctx}
	defer r.finish()
	if w.shared != nil {
		w.shared.serve(r)
		return
	}
	r.start()
	<-ctx.Done()
}

// start starts the reflector in the background.
func (r *run) start() {
	w := r.w
	source := &cache.ListWatch{ListWithContextFunc: r.list, WatchFuncWithContext: r.watch}
	quiet := logr.Discard() // the reflector would log every retry
	reflector := cache.NewReflectorWithOptions(cache.ToListWatcherWithWatchListSemantics(source, r), w.Object, r,
		cache.ReflectorOptions{
			Name: w.Resource, Logger: &quiet,
			// The cap bounds how long changes are missed after the API server is back.
			Backoff: &wait.Backoff{
				Duration: 500 * time.Millisecond, Factor: 2, Jitter: 0.5, Steps: 6, Cap: 10 * time.Second,
			},
		})
	go reflector.RunWithContext(logr.NewContext(r.ctx, quiet)) // not awaited: it may sleep out a backoff first
}

// finish waits for the last callback, and resets the state.
func (r *run) finish() {
	w := r.w
	r.mu.Lock()
	defer r.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open {
		w.current = time.Now()
	}
	w.synced = false
	w.open = false
	w.failing = nil
}

// run is one call of Run. It is both the reflector's source and its store.
type run struct {
	w   *Watch
	ctx context.Context
	mu  sync.Mutex // held during callbacks

	// Guarded by w.mu.
	streaming  bool // a streaming list is open, which becomes the watch once it is complete
	incomplete bool // the last streaming list has not reached its end
	suspect    bool // the last watch was accepted and then failed
}

// update changes the watch's state, unless this run is over.
func (r *run) update(f func(w *Watch)) {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	if r.ctx.Err() != nil {
		return
	}
	f(r.w)
	if r.w.updated != nil {
		r.w.updated(r.w)
	}
}

// fail records a failure, and logs it if it is the first in a row. It returns the error with its remedy.
func (r *run) fail(err error) error {
	if r.w.Hint != nil && r.ctx.Err() == nil {
		err = r.w.Hint(err)
	}
	err = fmt.Errorf("watching %s: %w", r.w.Resource, err)
	r.update(func(w *Watch) {
		if w.failing == nil {
			w.since = time.Now()
			level := slog.LevelWarn
			if w.mayFail(err) {
				level = slog.LevelInfo
			}
			w.Logger.Log(r.ctx, level, "Kubernetes watch failed; retrying", "resource", w.Resource, "error", err)
		}
		w.failing = err
	})
	return err
}

// established records that changes are being delivered. w.mu is held.
func (r *run) established(w *Watch) {
	if w.failing != nil {
		w.Logger.Info("Kubernetes watch recovered", "resource", w.Resource)
	}
	w.open = true
	w.failing = nil
	r.suspect = false
	if w.working != nil {
		w.working()
	}
}

// call runs a callback, unless this run is over.
func (r *run) call(f func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() == nil {
		f()
	}
	return nil
}

// trim applies the Watch's Trim, if it has one.
func (r *run) trim(o any) runtime.Object {
	if r.w.Trim == nil {
		return o.(runtime.Object)
	}
	return r.w.Trim(o.(runtime.Object))
}

// listTrim returns the function that trims the objects of a new list.
func (r *run) listTrim() func(runtime.Object) runtime.Object {
	if r.w.ListTrim != nil {
		return r.w.ListTrim()
	}
	return func(o runtime.Object) runtime.Object { return r.trim(o) }
}

// The remaining methods implement the reflector's store interfaces.

func (r *run) Add(o any) error    { return r.call(func() { r.w.Put(r.trim(o)) }) }
func (r *run) Update(o any) error { return r.Add(o) }
func (r *run) Delete(o any) error { return r.call(func() { r.w.Drop(r.trim(o)) }) }
func (r *run) Resync() error      { return nil }

// Transformer returns the function that trims the objects of a streaming list as they arrive.
func (r *run) Transformer() cache.TransformFunc {
	trim := r.listTrim()
	return func(o any) (any, error) { return trim(o.(runtime.Object)), nil }
}

func (r *run) UpdateResourceVersion(version string) {
	if r.w.Version != nil {
		r.call(func() { r.w.Version(version, false) })
	}
}

// Replace passes a complete list to the callbacks, and marks the watch as synced.
func (r *run) Replace(list []any, version string) error {
	if r.w.List == nil {
		return nil
	}
	all := make([]runtime.Object, len(list))
	for i, o := range list {
		all[i] = r.trim(o)
	}
	return r.call(func() {
		r.update(func(w *Watch) {
			if w.working != nil && !w.synced {
				w.working()
			}
		})
		if r.w.Version != nil {
			r.w.Version(version, true)
		}
		r.w.Replace(all)
		r.update(func(w *Watch) {
			w.synced = true
			w.current = time.Now()
			r.incomplete = false
			if r.streaming {
				r.established(w)
			}
		})
	})
}
