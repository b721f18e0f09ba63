package kube

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// sharedWatch feeds several Watches of one kind, its readers, from one request. It holds no objects, because each
// reader keeps only the part that it needs. It must therefore list again when a reader joins. After startup, only the
// publisher of a new leader joins.
type sharedWatch struct {
	mu      sync.Mutex // guards the rest
	readers readers
	stop    func() // ends the request; nil without readers
}

// serve feeds a reader until its context is canceled.
func (s *sharedWatch) serve(r *run) {
	s.mu.Lock()
	if s.stop != nil {
		s.stop()
	}
	s.readers = append(s.readers, r)
	s.stop = slices.Clone(s.readers).start()
	s.mu.Unlock()

	<-r.ctx.Done()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.readers = slices.DeleteFunc(s.readers, func(other *run) bool { return other == r })
	if len(s.readers) == 0 {
		s.stop()
		s.stop = nil
	}
}

// readers are the runs that one request feeds. A run that has ended ignores all calls.
type readers []*run

// trimmed holds one object in the form of each reader, in the order of the readers.
type trimmed []runtime.Object

// start lists and watches for the readers, and returns a function that ends that.
func (all readers) start() (stop func()) {
	each := func(call func(*run, any) error) func(trimmed) {
		return func(o trimmed) {
			for i, r := range all {
				call(r, o[i])
			}
		}
	}
	first := all[0].w
	source := Reader[trimmed]{
		Parse: all.trim, Put: each((*run).Add), Drop: each((*run).Delete), Replace: all.replace,
	}.Attach(&Watch{
		Client: first.Client, Scheme: first.Scheme, Resource: first.Resource, Object: first.Object, List: first.List,
		ListTrim: all.listTrim, Hint: all.fail, Logger: slog.New(slog.DiscardHandler), updated: all.mirror,
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(all[0].ctx))
	r := &run{w: source, ctx: ctx}
	r.start()
	return func() {
		cancel()
		r.finish()
		all.mirror(source)
	}
}

// trim applies each reader's Trim to an object.
func (all readers) trim(o runtime.Object) (out trimmed) {
	for _, r := range all {
		out = append(out, r.trim(o))
	}
	return out
}

// listTrim returns a function that applies each reader's trimming of one list.
func (all readers) listTrim() func(runtime.Object) runtime.Object {
	trims := collect.Map(all, (*run).listTrim)
	return func(o runtime.Object) runtime.Object {
		out := new(kept[trimmed])
		for _, trim := range trims {
			out.Value = append(out.Value, trim(o))
		}
		return out
	}
}

// replace gives each reader its own form of a full list.
func (all readers) replace(list []trimmed) {
	own := make([]any, len(list))
	for i, r := range all {
		for j, o := range list {
			own[j] = o[i]
		}
		r.Replace(own, "")
	}
}

// fail records a failure of the source at each reader.
func (all readers) fail(err error) error {
	for _, r := range all {
		r.fail(err)
	}
	return err
}

// mirror copies the health of the source, the Watch that makes the requests, to the readers.
func (all readers) mirror(source *Watch) {
	for _, r := range all {
		r.update(func(w *Watch) {
			w.open = source.open
			if source.open && source.failing == nil {
				r.established(w)
			}
			w.current = clock.Later(w.current, source.current)
		})
	}
}
