package watch

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/policy"
)

const (
	defaultRate = 10
	// countsEvery limits how often a status is written when only its counts changed, since pods come and go constantly,
	// or when another writer has undone it.
	countsEvery = time.Minute
)

func newLimiter(perSecond int) *rate.Limiter {
	if perSecond <= 0 {
		perSecond = defaultRate
	}
	return rate.NewLimiter(rate.Limit(perSecond), perSecond)
}

// write is a pending update of one object's status.
type write struct {
	feed    *feed
	client  *rest.RESTClient
	entry   entry // a copy of the object's entry, from before the outcome was computed
	outcome Outcome
	next    status
	change  change
}

// Write updates the outdated statuses of this cluster's objects, except routes, within the rate limit. Only the leader
// calls it, periodically. It calls outcomes after recording each object's version, so that no status is written to a
// version that it does not describe. Outcomes from other sources are skipped, and so are kinds whose CRD has no status.
// It tries every object and returns the first error.
func (r *Reader) Write(ctx context.Context, outcomes func() []Outcome) error {
	return r.write(ctx, r.limit, r.outdated(false, outcomes))
}

// WriteRoutes is Write for routes. A route has no effect until its status accepts it, so routes have their own rate
// limit, and the two methods may run concurrently.
func (r *Reader) WriteRoutes(ctx context.Context, outcomes func() []Outcome) error {
	return r.write(ctx, r.routeLimit, r.outdated(true, outcomes))
}

// outdated returns the statuses to write, the most urgent first. It looks either at routes or at all other kinds.
func (r *Reader) outdated(routes bool, outcomes func() []Outcome) (all []*write) {
	noted := map[policy.Ref]*write{}
	for _, f := range r.feeds {
		if f.kind.isRoute() != routes {
			continue
		}
		f.mu.Lock()
		for ref, e := range f.known {
			noted[ref] = &write{feed: f, client: f.client, entry: *e}
		}
		f.mu.Unlock()
	}
	if len(noted) == 0 {
		return nil
	}
	for _, o := range outcomes() {
		if w := noted[o.Ref]; w != nil && w.prepare(o) {
			all = append(all, w)
		}
	}
	slices.SortStableFunc(all, func(x, y *write) int { return cmp.Compare(y.change, x.change) })
	return all
}

// prepare computes the status for an outcome, and reports whether it should be written now.
func (w *write) prepare(o Outcome) bool {
	e := &w.entry
	kind := &w.feed.kind
	if e.fits != nil && reflect.DeepEqual(*e.fits, o) {
		return false
	}
	w.outcome = o
	if kind.isRoute() {
		w.next, w.change = kind.routeStatus(e, o, time.Now())
	} else {
		w.next, w.change = e.status.with(o, e.generation, time.Now())
	}
	if w.change == same {
		w.mark(func(current *entry) {
			if current.resource == e.resource {
				current.fits = &o
			}
		})
		return false
	}
	// If this outcome was already written for this generation, another writer has undone it. Linkerd's policy
	// controller does so at once, so writing it again at once would be an endless loop.
	undone := !kind.isIstio() && e.last.generation == e.generation && reflect.DeepEqual(e.last.outcome, &o)
	return (w.change != counts && !undone) || time.Since(e.last.at) >= countsEvery
}

// write sends the statuses within the rate limit, and returns the first error. It asks once for each kind whether that
// has a status subresource.
func (r *Reader) write(ctx context.Context, limit *rate.Limiter, all []*write) (first error) {
	writable := map[*feed]bool{}
	for _, w := range all {
		var err error
		if _, asked := writable[w.feed]; !asked {
			writable[w.feed], err = w.hasStatus(ctx)
		}
		if writable[w.feed] {
			if err := limit.Wait(ctx); err != nil {
				return err
			}
			err = w.patch(ctx)
		}
		if err != nil && first == nil {
			first = fmt.Errorf("writing the status of %s: %w", w.outcome.Ref, err)
		}
	}
	return first
}

// hasStatus reports whether the object's CRD has a status subresource. Most of Linkerd's own have none.
func (w *write) hasStatus(ctx context.Context) (bool, error) {
	if w.feed.kind.isIstio() {
		return true, nil
	}
	return kube.Advertised(ctx, w.client, w.client.APIVersion().String(), w.feed.kind.Resource+"/status")
}

// patch writes one status, if the object is still in the version that it describes.
func (w *write) patch(ctx context.Context) error {
	kind := &w.feed.kind
	ref := w.outcome.Ref
	fields := map[string]any{"conditions": w.next.Conditions}
	switch {
	case kind.isRoute():
		fields = map[string]any{"parents": w.next.Parents}
	case kind.isIstio():
		fields["validationMessages"] = w.next.Messages
	}
	body, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": w.entry.resource, "uid": w.entry.uid}, "status": fields,
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err = w.client.Patch(types.MergePatchType).Namespace(ref.Namespace).Resource(kind.Resource).Name(ref.Name).
		SubResource("status").Body(body).Do(ctx).Error()
	switch {
	case apierrors.IsConflict(err), apierrors.IsNotFound(err):
		return nil // it changed meanwhile, or is gone; the watch reports that, and the next call writes
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w; the server's service account needs patch on %s/status (see %s)",
			err, kind.Resource, kind.manifests())
	case err != nil:
		return err
	}
	w.mark(func(current *entry) { current.last = lastWrite{time.Now(), w.entry.generation, &w.outcome} })
	return nil
}

// mark calls update with the feed's current entry for the object, under the feed's lock. It does nothing if the object
// has been deleted or recreated meanwhile.
func (w *write) mark(update func(current *entry)) {
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	if current := w.feed.known[w.outcome.Ref]; current != nil && current.uid == w.entry.uid {
		update(current)
	}
}
