package kube

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/kube/podwatch"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/naming"
)

const (
	// lookForDefinitions is the interval for checking whether Istio's CRDs have been installed.
	lookForDefinitions = 30 * time.Second
	// probeTimeout limits the check for a CRD.
	probeTimeout = 10 * time.Second
)

// Config configures a Reader.
type Config struct {
	REST    *rest.Config
	HTTP    *http.Client
	Cluster *naming.Cluster
	Logger  *slog.Logger
	// Pods is the server's watch of the cluster's pods. If it is nil, the Reader has its own.
	Pods *podwatch.Watch
}

// Reader reads one cluster.
type Reader struct {
	log   *slog.Logger
	feeds []*feed // of the kinds besides pods
	pods  *podwatch.Follower
}

// New returns a reader. It does not contact the API server before Run.
func New(c Config) (*Reader, error) {
	all, err := resources(c.REST, c.HTTP)
	if err != nil {
		return nil, err
	}
	r := &Reader{log: c.Logger}
	if r.pods, err = followPods(c); err != nil {
		return nil, err
	}
	for _, kind := range naming.Kinds {
		if kind == naming.KindPod {
			continue
		}
		r.feeds = append(r.feeds, &feed{kind: kind, resource: all[kind], to: c.Cluster, log: c.Logger.With("for", "secure naming")})
	}
	return r, nil
}

// Run watches until ctx is canceled.
func (r *Reader) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { r.pods.Run(ctx) })
	for _, f := range r.feeds {
		wg.Go(func() { f.run(ctx) })
	}
	wg.Wait()
	return nil
}

// Trouble returns the resources that have been unreadable for at least the given time, in order.
func (r *Reader) Trouble(long time.Duration) (all []string) {
	for _, f := range r.feeds {
		if why := f.trouble(long); why != "" {
			all = append(all, why)
		}
	}
	if since, err := r.pods.Failing(); err != nil && time.Since(since) >= long {
		all = append(all, unreadable("pods", since, err))
	}
	slices.Sort(all)
	return all
}

// feed passes the objects of one kind to the naming engine.
type feed struct {
	resource
	kind naming.Kind
	to   *naming.Cluster
	log  *slog.Logger

	mu     sync.Mutex // guards the rest
	failed error      // of the last check for the definition
	since  time.Time  // when that began
	absent bool       // the cluster has no such definition
	watch  *kube.Watch
	stop   context.CancelFunc
}

func (f *feed) run(ctx context.Context) {
	if !f.optional {
		f.follow(ctx)
		return
	}
	for ctx.Err() == nil {
		pause := lookForDefinitions
		asking, cancel := context.WithTimeout(ctx, probeTimeout)
		_, err := f.get(asking, metav1.ListOptions{Limit: 1})
		cancel()
		switch {
		case apierrors.IsNotFound(err):
			f.miss()
		case err != nil:
			f.probeFailed(ctx, err)
			pause = 5 * time.Second
		default:
			following, stop := context.WithCancel(ctx)
			f.mu.Lock()
			f.stop, f.absent = stop, false
			f.mu.Unlock()
			f.follow(following)
			stop()
			pause = time.Second
		}
		select {
		case <-ctx.Done():
		case <-time.After(backoff.Jitter(pause+pause/8, 1.0/9)): // from pause to a quarter more
		}
	}
}

// miss records that the CRD is not installed, which is common, so there are no objects of the kind.
func (f *feed) miss() {
	f.mu.Lock()
	was, stop := f.absent, f.stop
	f.absent, f.failed = true, nil
	f.mu.Unlock()
	if stop != nil {
		stop()
	}
	if !was {
		f.log.Debug("CRD is not installed in the cluster", "kind", string(f.kind))
		f.to.Replace(f.kind, nil)
	}
}

// follow lists and watches until ctx is canceled.
func (f *feed) follow(ctx context.Context) {
	w := &kube.Watch{
		Client: f.client, Scheme: f.scheme, Resource: f.name, Object: f.one, List: f.list,
		Logger: f.log, Trim: f.trim, Replace: f.replace,
		Put:  func(o runtime.Object) { f.to.Put(o.(*trimmed).kept) },
		Drop: func(o runtime.Object) { f.to.Drop(o.(*trimmed).kept.Key()) },
		Hint: func(err error) error {
			if f.optional && apierrors.IsNotFound(err) {
				f.miss()
			}
			return err
		},
	}
	f.mu.Lock()
	f.watch, f.failed = w, nil
	f.mu.Unlock()
	w.Run(ctx)
}

// probeFailed records that the check for a CustomResourceDefinition failed.
func (f *feed) probeFailed(ctx context.Context, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil && ctx.Err() == nil {
		f.since = time.Now()
		f.log.Warn("Kubernetes list failed; retrying", "resource", f.name, "error", err)
	}
	f.failed = err
}

func (f *feed) trouble(long time.Duration) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	since, err := f.since, f.failed
	if err == nil && f.watch != nil {
		since, err = f.watch.Failing()
	}
	if err == nil || time.Since(since) < long {
		return ""
	}
	return unreadable(f.name, since, err)
}

func unreadable(resource string, since time.Time, err error) string {
	return fmt.Sprintf("%s unreadable since %s: %.300s",
		resource, text.Time(since), strings.ToValidUTF8(err.Error(), "?"))
}

// trimmed carries the part of an object that naming needs through the watch.
type trimmed struct {
	metav1.TypeMeta
	kept naming.Object
}

// DeepCopyObject returns t, which is immutable.
func (t *trimmed) DeepCopyObject() runtime.Object { return t }

func (f *feed) trim(o runtime.Object) runtime.Object {
	if _, done := o.(*trimmed); done {
		return o
	}
	kept, err := convert(f.kind, o)
	if err != nil {
		panic(err) // the watch delivers only the type of f.one
	}
	return &trimmed{kept: kept}
}

func (f *feed) replace(list []runtime.Object) {
	all := make([]naming.Object, len(list))
	for i, o := range list {
		all[i] = o.(*trimmed).kept
	}
	f.to.Replace(f.kind, all)
}
