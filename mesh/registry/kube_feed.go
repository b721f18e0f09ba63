package registry

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube"
)

// refillPause is the shortest time between two lists of a namespace that was over its quota.
const refillPause = time.Second

// kindFeed watches one kind in one cluster, and passes its objects through a quotaFilter to the registry.
type kindFeed struct {
	part
	filter *quotaFilter
	watch  kube.KindWatch
	log    *slog.Logger
	listed atomic.Bool
}

func newKindFeed(r *Registry, p part, api *kube.API, log *slog.Logger) *kindFeed {
	f := &kindFeed{part: p, log: log.With("cluster", p.cluster, "resource", p.kind.Resource)}
	f.filter = &quotaFilter{registry: r, part: p, limit: limitOf(p.kind), excess: maxExcess}
	f.watch = kube.KindWatch{OnAbsent: f.absent, WrapRun: f.follow, Logger: f.log}
	asJSON := kube.JSONKind[item](p.kind.Group, p.kind.Kind, p.kind.Resource, p.kind.Versions...)
	api.WatchKind(cmp.Or(typedKinds[p.kind.Resource], asJSON), &f.watch, f.newWatch)
	return f
}

// newWatch returns the watch of one version. Trim decodes each object, so the later callbacks get only *decoded.
func (f *kindFeed) newWatch() *kube.Watch {
	return &kube.Watch{
		Logger:   f.log,
		Trim:     func(o runtime.Object) runtime.Object { return f.decode(o) },
		ListTrim: f.startList,
		Put:      func(o runtime.Object) { f.filter.put(o.(*decoded).Object) },
		Drop:     func(o runtime.Object) { f.filter.drop(o.(*decoded).Name) },
		Replace:  f.replace,
	}
}

// startList returns the function that decodes the objects of one list, and applies the quota as they arrive.
func (f *kindFeed) startList() func(runtime.Object) runtime.Object {
	l := f.filter.listing()
	return func(o runtime.Object) runtime.Object { return l.add(f.decode(o)) }
}

func (f *kindFeed) replace(list []runtime.Object) {
	f.filter.replace(collect.Map(list, func(o runtime.Object) *decoded { return o.(*decoded) }))
	f.listed.Store(true)
}

// absent handles a missing CRD. At the start, that counts as an empty list. Later there is nothing to do, because the
// API server deletes a CRD's objects before the CRD, and the watch reports those deletions.
func (f *kindFeed) absent() {
	if !f.listed.Load() {
		f.replace(nil)
	}
}

// follow runs the watch of the version that the cluster serves.
func (f *kindFeed) follow(ctx context.Context, w *kube.Watch) {
	var refilling sync.WaitGroup
	refilling.Go(func() { f.refill(ctx, w) })
	w.Run(ctx)
	refilling.Wait()
}

// refill lists a namespace again when objects that were over its quota may fit, until ctx is canceled.
func (f *kindFeed) refill(ctx context.Context, w *kube.Watch) {
	task.Loop{Every: refillPause, Delayed: true}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		began := time.Now()
		for _, namespace := range f.filter.stale() {
			f.refillNamespace(ctx, w, namespace)
		}
		// Pause ten times as long as the lists took, so that no tenant can keep a processor busy.
		return max(refillPause, min(10*time.Since(began), time.Minute)), nil
	})
}

func (f *kindFeed) refillNamespace(ctx context.Context, w *kube.Watch, namespace string) {
	list := func(visit func(*Object)) error {
		_, err := w.Each(ctx, namespace, func(o runtime.Object) { visit(f.decode(o).Object) })
		return err
	}
	if err := f.filter.refill(namespace, list); err != nil { // the watch reports a lasting failure
		f.log.Debug("cannot list a namespace again; retrying", "namespace", namespace, "reason", err.Error())
	}
}
