// Package podwatch keeps one watch of a cluster's live pods, and one compact record of each, for all parts of a server.
//
// Issuance owns the watch and learns of each change at once. Every other part is a Follower with its own goroutine, so
// that its faults and delays reach neither issuance nor the other followers.
package podwatch

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
)

// Live selects the pods that are watched. A pod that finishes is deleted as far as the watch is concerned.
const Live = "status.phase!=Succeeded,status.phase!=Failed"

// Config configures a Watch.
type Config struct {
	Client Client
	Logger *slog.Logger
	// Hash computes Pod.Hash. Optional.
	Hash func(uid string) [16]byte
	// Changed receives the changes of each event or list, before any follower. It must not block. Optional.
	Changed func([]Change)
}

// Change is a pod's old and new record. One of them may be nil. Their UIDs differ if a pod took another's name.
type Change struct{ Old, New *Pod }

// Needs selects the optional parts of records.
type Needs struct {
	// Labels adds the labels and Pod.Addresses.
	Labels bool
	// Mesh adds the labels and addresses too, and also Pod.Ready and the fields that Template marks as set with it.
	Mesh bool
	// Ports adds Template.Ports, and labels of any size.
	Ports bool
	// Details adds Pod.Details.
	Details bool
	// Restarts adds Pod.Reload for all pods, and not only for those with the annotation.
	Restarts bool
	// Proxies computes Pod.Proxies.
	Proxies func(*corev1.Pod) []Proxy
}

// Names holds the pods of a namespace by their name.
type Names = collect.Keyed[string, Pod]

// NewNames returns an empty Names.
func NewNames() *Names { return collect.NewKeyed(func(p *Pod) string { return p.Name }) }

// Watch holds the live pods of one cluster. It is safe for concurrent use.
type Watch struct {
	config    Config
	needs     Needs
	watch     *kube.Watch
	templates templates
	details   sharedValues[optional] // those without proxies
	private   bool                   // its only follower runs it

	mu        sync.RWMutex      // guards the rest, and the state of followers
	pods      map[string]*Names // by namespace
	listed    bool              // the first list has completed
	followers map[*Follower]bool
}

// New returns a Watch, which contacts the API server only in Run.
func New(c Config) *Watch {
	w := &Watch{config: c, pods: map[string]*Names{}, followers: map[*Follower]bool{}}
	w.watch = &kube.Watch{
		Resource: "pods", Fields: Live, Logger: c.Logger, List: func() runtime.Object { return &corev1.PodList{} },
		Trim: w.trim,
		Put:  func(o runtime.Object) { w.Put(o.(*Pod)) },
		Drop: func(o runtime.Object) { w.Drop(o.(*Pod)) },
		Replace: func(list []runtime.Object) {
			w.Replace(collect.Map(list, func(o runtime.Object) *Pod { return o.(*Pod) }))
		},
	}
	w.Need(Needs{})
	return w
}

// NewPrivate returns a Watch for a single Follower, which runs it.
func NewPrivate(client Client, log *slog.Logger) *Watch {
	w := New(Config{Client: client, Logger: log})
	w.private = true
	return w
}

// Shared returns a server's watch of a cluster, or nil.
type Shared func(cluster string) *Watch

// Open returns the shared watch of a cluster or, if there is none, a private one. s may be nil.
func (s Shared) Open(cluster, kubeconfig string, log *slog.Logger) (*Watch, error) {
	if s != nil {
		if w := s(cluster); w != nil {
			return w, nil
		}
	}
	cfg, transport, err := kube.Client(kubeconfig)
	if err != nil {
		return nil, err
	}
	client, err := NewClient(cfg, transport)
	return NewPrivate(client, log.With("cluster", cluster)), err
}

// API returns the client through which the owners of the watch read the cluster's other kinds.
func (w *Watch) API() *kube.API { return w.config.Client.api }

// API returns the client of the cluster's shared watch or, if there is none, a new one. It is for a reader that needs no
// pods. s may be nil.
func (s Shared) API(cluster, kubeconfig string) (*kube.API, error) {
	if s != nil && s(cluster) != nil {
		return s(cluster).API(), nil
	}
	return kube.Connect(kubeconfig)
}

// Need adds to what records hold. Call it before Run.
func (w *Watch) Need(n Needs) {
	own := &w.needs
	own.Labels = own.Labels || n.Labels
	own.Mesh = own.Mesh || n.Mesh
	own.Ports = own.Ports || n.Ports
	own.Details = own.Details || n.Details
	own.Restarts = own.Restarts || n.Restarts
	if n.Proxies != nil {
		own.Proxies = n.Proxies
	}
	// Use the cheapest decoder that has all the needed fields.
	d := w.config.Client.brief
	if own.Ports || own.Restarts || own.Proxies != nil {
		d = w.config.Client.whole
	} else if own.Details {
		d = w.config.Client.detailed
	}
	w.watch.Client = d.client
	w.watch.Scheme = d.scheme
	w.watch.Object = d.object
}

// Run watches until ctx is canceled.
func (w *Watch) Run(ctx context.Context) { w.watch.Run(ctx) }

// Lag returns for how long changes may have been missed, which is zero while the watch is open.
func (w *Watch) Lag(now time.Time) (lag time.Duration, listed bool) { return w.watch.Lag(now) }

// trim reduces any of the decoded forms of a pod to its record.
func (w *Watch) trim(o runtime.Object) runtime.Object {
	switch o := o.(type) {
	case *briefPod:
		return w.Record(&o.Pod)
	case *detailedPod:
		return w.Record(&o.Pod)
	case *corev1.Pod:
		return w.Record(o)
	}
	return o
}

// Get returns a pod, or nil, however old the watch's state is.
func (w *Watch) Get(namespace, name string) *Pod {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.pods[namespace].Get(name)
}

// All returns the pods in no order, however old the watch's state is.
func (w *Watch) All() (all []*Pod) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	for _, names := range w.pods {
		all = slices.AppendSeq(all, names.All())
	}
	return all
}

// Put adds or updates a pod. Put, Drop and Replace are what Run calls, and must not be called concurrently.
func (w *Watch) Put(p *Pod) {
	w.mu.Lock()
	old := w.store(p)
	w.mu.Unlock()
	if old != p {
		w.announce(Change{old, p})
	}
}

// store returns the record that p replaces. The caller holds mu.
func (w *Watch) store(p *Pod) (old *Pod) {
	names := w.pods[p.Namespace]
	if names == nil {
		names = NewNames()
		w.pods[p.Namespace] = names
	}
	return names.Put(p)
}

// Drop removes a pod, unless another one has its name by now.
func (w *Watch) Drop(p *Pod) {
	w.mu.Lock()
	old := w.pods[p.Namespace].Get(p.Name)
	known := old != nil && old.UID == p.UID
	if known {
		w.remove(old)
	}
	w.mu.Unlock()
	if known {
		w.announce(Change{Old: old})
	} else if w.config.Changed != nil {
		w.config.Changed([]Change{{Old: p}}) // the watch did not have this pod, but it is gone all the same
	}
}

// remove deletes a pod that the watch has. The caller holds mu.
func (w *Watch) remove(p *Pod) {
	w.pods[p.Namespace].Delete(p.Name)
	if w.pods[p.Namespace].Len() == 0 {
		delete(w.pods, p.Namespace)
	}
}

// Replace sets all pods.
func (w *Watch) Replace(all []*Pod) {
	var changes []Change
	w.mu.Lock()
	before := w.pods
	w.pods = make(map[string]*Names, len(before))
	for _, p := range all {
		w.store(p)
		if old := before[p.Namespace].Get(p.Name); old != p {
			changes = append(changes, Change{old, p})
		}
		before[p.Namespace].Delete(p.Name) // what remains in before has been deleted
	}
	w.mu.Unlock()
	for _, names := range before {
		for p := range names.All() {
			changes = append(changes, Change{Old: p})
		}
	}
	if w.config.Changed != nil {
		w.config.Changed(changes)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listed = true
	for f := range w.followers {
		f.restart()
	}
}

// announce passes a change to Config.Changed, and then queues it for each follower.
func (w *Watch) announce(c Change) {
	if w.config.Changed != nil {
		w.config.Changed([]Change{c})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for f := range w.followers {
		f.enqueue(c)
	}
}
