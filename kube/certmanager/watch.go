package certmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/kube"
)

const (
	// maxLag is how long a watch may be closed while the snapshot still counts as current. Watches are reopened
	// routinely.
	maxLag = 5 * time.Second
	// snapshotAge is how long an unchanged snapshot is reused. It depends on the time, through settleTime.
	snapshotAge = time.Second
)

// Watch follows the Certificates, requests and caBundles of one cluster. It is safe for concurrent use.
type Watch struct {
	client                 rest.Interface
	certificates, requests kube.KindWatch
	callers                []*kube.Watch // one for each of kube.CallerKinds
	parser                 parser
	changed                notify.Signal

	mu        sync.Mutex // guards the rest
	index     *index
	bundles   map[string]map[string][]Bundle // by the object's kind and name
	follower  *kube.Reader[*Request]         // nil unless FollowRequests runs
	foresight foresight
	lists     Snapshot  // the lists of the last snapshot
	listed    time.Time // when they were made; zero after a change
}

// NewWatch returns a watch. It sends no request.
func NewWatch(api *kube.API, logger *slog.Logger) *Watch {
	w := &Watch{index: newIndex(), bundles: map[string]map[string][]Bundle{}}
	watchKind(api, certificateKind, &w.certificates, logger, locked(w, kube.Reader[*certificateRecord]{
		Parse: parseCertificate, Put: w.index.putCertificate, Drop: w.index.dropCertificate,
		Replace: w.index.replaceCertificates,
	}))
	watchKind(api, requestKind, &w.requests, logger, locked(w, w.requestReader()))
	w.client = w.requests.Versions[0].Client
	for _, k := range kube.CallerKinds {
		reader := locked(w, w.callerReader(k.Kind))
		w.callers = append(w.callers, api.Watch(k, reader.Attach(&kube.Watch{Logger: logger, Hint: hint})))
	}
	return w
}

// watchKind sets up the watch of a kind whose CRD may come and go.
func watchKind[T any](api *kube.API, k *kube.Kind, w *kube.KindWatch, logger *slog.Logger, r kube.Reader[T]) {
	w.Logger = logger.With("resource", k.Resource)
	w.Hint = hint
	w.OnAbsent = func() { r.Replace(nil) }
	api.WatchKind(k, w, func() *kube.Watch { return r.Attach(&kube.Watch{Logger: logger}) })
}

// locked returns a reader that holds the watch's lock during each change, and announces the change.
func locked[T any](w *Watch, r kube.Reader[T]) kube.Reader[T] {
	change := func(f func()) {
		w.mu.Lock()
		defer w.mu.Unlock()
		f()
		w.listed = time.Time{}
		w.changed.Notify()
	}
	return kube.Reader[T]{
		Parse:   r.Parse,
		Put:     func(o T) { change(func() { r.Put(o) }) },
		Drop:    func(o T) { change(func() { r.Drop(o) }) },
		Replace: func(all []T) { change(func() { r.Replace(all) }) },
	}
}

// requestReader passes requests to the index, and then to the follower.
func (w *Watch) requestReader() kube.Reader[*Request] {
	return kube.Reader[*Request]{
		Parse: w.parser.request,
		Put: func(r *Request) {
			w.index.putRequest(r)
			if w.follower != nil {
				w.follower.Put(r)
			}
		},
		Drop: func(r *Request) {
			w.index.dropRequest(r)
			if w.follower != nil {
				w.follower.Drop(r)
			}
		},
		Replace: func(all []*Request) {
			w.index.replaceRequests(all)
			if w.follower != nil {
				w.follower.Replace(all)
			}
		},
	}
}

// callerReader keeps the caBundles of one kind.
func (w *Watch) callerReader(kind string) kube.Reader[callerRecord] {
	byName := map[string][]Bundle{}
	w.bundles[kind] = byName
	put := func(r callerRecord) { byName[r.name] = r.bundles }
	return kube.Reader[callerRecord]{
		Parse: func(o runtime.Object) callerRecord { return w.parser.caller(kind, o) },
		Put:   put, Drop: func(r callerRecord) { delete(byName, r.name) },
		Replace: func(all []callerRecord) {
			clear(byName)
			for _, r := range all {
				put(r)
			}
		},
	}
}

// hint adds the remedy to an error that is caused by a missing permission.
func hint(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; the server needs the permissions in deploy/kubernetes/cert-manager/rbac.yaml, which "+
			"the chart grants with certManager.enabled", err)
	}
	return err
}

// Run watches until ctx is canceled.
func (w *Watch) Run(ctx context.Context) error {
	var running sync.WaitGroup
	running.Go(func() { w.certificates.Run(ctx) })
	running.Go(func() { w.requests.Run(ctx) })
	for _, caller := range w.callers {
		running.Go(func() { caller.Run(ctx) })
	}
	running.Wait()
	return nil
}

// Changed returns a channel that is closed at the next change of an object. A snapshot takes time in proportion to the
// Certificates, so a caller should not take one for every change.
func (w *Watch) Changed() <-chan struct{} { return w.changed.Next() }

// Err returns nil if the watch has the current state of all kinds. It matches kube.ErrNotListed right after the start.
func (w *Watch) Err() error {
	failures := []error{kindErr(&w.certificates), kindErr(&w.requests)}
	for _, caller := range w.callers {
		failures = append(failures, lagErr(caller))
	}
	lasting := collect.Find(failures, func(err error) bool { return err != nil && !errors.Is(err, kube.ErrNotListed) })
	return cmp.Or(lasting, cmp.Or(failures...))
}

func kindErr(k *kube.KindWatch) error {
	if _, err := k.Failing(); err != nil {
		return fmt.Errorf("reading %s: %w", k.Versions[0].Resource, err)
	}
	if k.Absent() {
		return nil
	}
	return lagErr(k.Versions[0])
}

func lagErr(w *kube.Watch) error {
	if lag, listed := w.Lag(time.Now()); listed && lag <= maxLag {
		return nil
	}
	return cmp.Or(w.Err(), errors.New(w.Resource+" may be out of date"))
}

// Snapshot returns the current state.
func (w *Watch) Snapshot() *Snapshot {
	// Check the watches first, so that the lists are at least as new as that check.
	err := w.Err()
	absent := w.certificates.Absent()
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); now.Sub(w.listed) >= snapshotAge {
		w.lists = w.list(now)
		w.listed = now
	}
	return &Snapshot{Err: err, Absent: absent, Certificates: w.lists.Certificates, Bundles: w.lists.Bundles}
}

// list returns the lists of a snapshot. The caller holds mu.
func (w *Watch) list(now time.Time) (s Snapshot) {
	for _, namespace := range slices.Sorted(maps.Keys(w.index.certificates)) {
		s.Certificates = append(s.Certificates, w.index.list(namespace, now)...)
	}
	w.foresight.apply(s.Certificates, now)
	for _, byName := range w.bundles {
		for _, bundles := range byName {
			for _, b := range bundles {
				s.Bundles = append(s.Bundles, &b)
			}
		}
	}
	slices.SortStableFunc(s.Bundles, func(a, b *Bundle) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	link(s.Bundles, s.Certificates)
	return s
}

// Read returns one complete snapshot, for a command.
func Read(ctx context.Context, api *kube.API) (*Snapshot, error) {
	w := NewWatch(api, slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { w.Run(ctx) })
	for errors.Is(w.Err(), kube.ErrNotListed) && clock.Sleep(ctx, 20*time.Millisecond) {
	}
	s := w.Snapshot()
	return s, s.Err
}
