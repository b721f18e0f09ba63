package registry

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	exact "k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/kube/podwatch"
	"github.com/chancery-project/chancery/internal/lib/clock"
	"github.com/chancery-project/chancery/internal/lib/text"
)

// refillPause is the shortest time between two lists of a namespace that was over its quota.
const refillPause = time.Second

// Cluster feeds a Registry from one API server. A kind without a CRD has no objects, and a failed request never counts
// as an empty list.
type Cluster struct {
	registry *Registry
	name     string
	pods     *podwatch.Follower
	feeds    []*kindFeed // of the other kinds
}

// kindFeed follows one kind.
type kindFeed struct {
	part
	gate   *gate
	watch  kube.KindWatch
	log    *slog.Logger
	listed atomic.Bool
}

// NewCluster returns a Cluster, which contacts the API server only in Run. An empty kubeconfig means in-cluster.
func NewCluster(r *Registry, name, kubeconfig string, shared podwatch.Shared, log *slog.Logger) (*Cluster, error) {
	pods, err := shared.Open(name, kubeconfig, log)
	if err != nil {
		return nil, err
	}
	c := &Cluster{registry: r, name: name}
	c.pods = pods.Follow("the service registry", podwatch.Needs{Mesh: true}, r.podHandler(name))
	for _, kind := range r.kinds {
		if kind.FilesOnly {
			r.Replace(name, kind, nil)
		}
		if kind.FilesOnly || kind == Pods {
			continue
		}
		f := &kindFeed{part: part{name, kind}, log: log.With("cluster", name, "resource", kind.Resource)}
		f.gate = &gate{registry: r, part: f.part, limit: limitOf(kind), excess: maxExcess}
		f.watch = kube.KindWatch{OnAbsent: f.absent, Follow: f.follow, Logger: f.log}
		custom := kube.JSONKind[item](kind.Group, kind.Kind, kind.Resource, kind.Versions...)
		pods.View().WatchKind(cmp.Or(typedKinds[kind.Resource], custom), &f.watch, f.newWatch)
		c.feeds = append(c.feeds, f)
	}
	return c, nil
}

func (f *kindFeed) newWatch() *kube.Watch {
	return &kube.Watch{
		Logger: f.log,
		Trim:   func(o runtime.Object) runtime.Object { return f.decode(o) },
		ListTrim: func() func(runtime.Object) runtime.Object {
			l := f.gate.listing()
			return func(o runtime.Object) runtime.Object { return l.add(f.decode(o)) }
		},
		Put:  func(o runtime.Object) { f.gate.put(o.(*decoded).Object) },
		Drop: func(o runtime.Object) { f.gate.drop(o.(*decoded).Name) },
		Replace: func(list []runtime.Object) {
			all := make([]*decoded, len(list))
			for i, o := range list {
				all[i] = o.(*decoded)
			}
			f.replace(all)
		},
	}
}

// largeObject is the size above which objects are decoded one at a time. Decoding needs many times an object's size,
// and at start all kinds are listed at once.
const largeObject = 64 << 10

var decodingLarge sync.Mutex

func (f *kindFeed) decode(o runtime.Object) *decoded {
	switch o := o.(type) {
	case *decoded:
		return o
	case *item:
		if len(o.data) > largeObject {
			decodingLarge.Lock()
			defer decodingLarge.Unlock()
		}
		return &decoded{Object: Decode(f.cluster, f.kind, o.data, "")}
	}
	return &decoded{Object: decodeTyped(f.cluster, f.kind, o.(metav1.Object))}
}

func (f *kindFeed) replace(all []*decoded) {
	f.gate.replace(all)
	f.listed.Store(true)
}

// refill lists a namespace again when objects that were over its quota may fit, until ctx is canceled.
func (f *kindFeed) refill(ctx context.Context, w *kube.Watch) {
	for pause := refillPause; clock.Sleep(ctx, pause); {
		began := time.Now()
		for _, namespace := range f.gate.stale() {
			err := f.gate.refill(namespace, func(visit func(*Object)) error {
				_, err := w.Each(ctx, namespace, func(o runtime.Object) { visit(f.decode(o).Object) })
				return err
			})
			if err != nil { // the watch reports a lasting failure
				f.log.Debug("cannot list a namespace again; retrying", "namespace", namespace, "reason", err.Error())
			}
		}
		pause = max(refillPause, min(10*time.Since(began), time.Minute)) // so that no tenant keeps a processor busy
	}
}

// Run watches until ctx is canceled.
func (c *Cluster) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { c.pods.Run(ctx) })
	for _, f := range c.feeds {
		wg.Go(func() { f.watch.Run(ctx) })
	}
	wg.Wait()
	return nil
}

// follow runs the watch of the version that the cluster serves.
func (f *kindFeed) follow(ctx context.Context, w *kube.Watch) {
	var refilling sync.WaitGroup
	refilling.Go(func() { f.refill(ctx, w) })
	w.Run(ctx)
	refilling.Wait()
}

// absent counts a missing CRD as an empty list, but only at the start: removing a CRD deletes its objects first.
func (f *kindFeed) absent() {
	if !f.listed.Load() {
		f.replace(nil)
	}
}

// Failures describes the kinds that have not been listed yet, or have failed for at least long.
func (c *Cluster) Failures(long time.Duration) (all []string) {
	describe := func(kind *Kind, listed bool, since time.Time, err error) {
		if err != nil && (!listed || time.Since(since) >= long) {
			all = append(all, fmt.Sprintf("cannot read %s from cluster %s since %s: %.300s",
				kind.Resource, c.name, text.Time(since), err))
		} else if !listed {
			all = append(all, fmt.Sprintf("%s of cluster %s: not synced yet", kind.Resource, c.name))
		}
	}
	since, err := c.pods.Failing()
	describe(Pods, c.pods.Synced(), since, err)
	for _, f := range c.feeds {
		since, err := f.watch.Failing()
		describe(f.kind, f.listed.Load(), since, err)
	}
	return all
}

// QuotaUsage returns the percentage of its quota that the fullest kind of any namespace takes, and 100.
func (c *Cluster) QuotaUsage() (used, limit int64) {
	most := 0
	for _, f := range c.feeds {
		f.gate.mu.Lock()
		for _, l := range f.gate.ledgers {
			most = max(most, percentOf(&l.Ledger))
		}
		f.gate.mu.Unlock()
	}
	c.registry.mu.RLock()
	defer c.registry.mu.RUnlock()
	if s := c.registry.pods[c.name]; s != nil {
		for _, space := range s.spaces {
			most = max(most, percentOf(&space.Ledger))
		}
	}
	return int64(most), 100
}

// item is an object as JSON, with the metadata that a watch needs.
type item struct {
	metav1.TypeMeta
	metav1.ObjectMeta
	data []byte
}

// UnmarshalJSON matches names case-sensitively, so it decodes only what the API server has validated. Any other error
// is left to Decode, where it is the object's own.
func (o *item) UnmarshalJSON(data []byte) error {
	var head struct {
		metav1.TypeMeta `json:",inline"`
		Metadata        struct {
			Name            string            `json:"name"`
			Namespace       string            `json:"namespace"`
			ResourceVersion string            `json:"resourceVersion"`
			Annotations     map[string]string `json:"annotations"`
		} `json:"metadata"`
	}
	m := &head.Metadata
	if err := exact.Unmarshal(data, &head); err != nil {
		return fmt.Errorf("reading %s %s: %w", head.Kind, Name{m.Namespace, m.Name}, err)
	}
	o.TypeMeta = head.TypeMeta
	o.data = slices.Clone(data)
	o.ObjectMeta = metav1.ObjectMeta{
		Name: m.Name, Namespace: m.Namespace, ResourceVersion: m.ResourceVersion, Annotations: m.Annotations,
	}
	return nil
}

func (o *item) DeepCopyObject() runtime.Object { return new(*o) }

// decoded carries an Object through the watch.
type decoded struct {
	metav1.TypeMeta
	*Object
	// forgottenIn is the namespace of a listed object of which nothing is kept. Object is then nil.
	forgottenIn string
}

func (d *decoded) DeepCopyObject() runtime.Object { return d }
