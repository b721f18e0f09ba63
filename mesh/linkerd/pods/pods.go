// Package pods tracks what port policies depend on in each pod (annotations, port names, probes and owner), and keeps
// a pod's policy set current as the pod or the policies change.
package pods

import (
	"context"
	"reflect"
	"sync"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
)

// Key names a pod in any cluster.
type Key struct{ Namespace, Name string }

// Index holds the pods of some clusters. It is safe for concurrent use.
type Index struct {
	clusters []string
	listing  notify.Signal // a cluster has been listed

	mu       sync.Mutex                          // guards the rest
	pods     map[string]map[Key]*policy.Workload // by cluster; absent until it is listed
	watchers map[Key]*watchers                   // the open Watches, which serve Linkerd proxies

	subscriptions map[Key][]*Subscription // the open Subscriptions, which serve agents

	linkerdCluster string
	inherit        func(policy.Pod) *policy.Pod // see Inherit
}

type watchers struct {
	notify.Signal
	count int
}

// NewIndex returns an empty index of the named clusters.
func NewIndex(clusters ...string) *Index {
	return &Index{
		clusters: clusters,
		pods:     map[string]map[Key]*policy.Workload{}, watchers: map[Key]*watchers{},
		subscriptions: map[Key][]*Subscription{},
	}
}

func keyOf(w *policy.Workload) Key { return Key{w.Namespace, w.Name} }

// Replace sets all pods of a cluster.
func (x *Index) Replace(cluster string, all []*policy.Workload) {
	next := collect.Index(all, keyOf)
	var affected []*Subscription
	defer func() { updateAll(affected) }() // after the lock is released
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, some := range x.subscriptions {
		affected = append(affected, some...)
	}
	before, listed := x.pods[cluster]
	x.pods[cluster] = next
	for key, w := range x.watchers {
		if !reflect.DeepEqual(before[key], next[key]) {
			w.Notify()
		}
	}
	if !listed {
		x.listing.Notify()
	}
}

// Put adds or updates a pod of a listed cluster. It returns false if nothing changed.
func (x *Index) Put(cluster string, w *policy.Workload) bool { return x.set(cluster, keyOf(w), w) }

// Drop removes a pod.
func (x *Index) Drop(cluster string, key Key) { x.set(cluster, key, nil) }

// set replaces or, with nil, removes a pod, and informs its watches and subscriptions. It reports whether anything
// changed.
func (x *Index) set(cluster string, key Key, w *policy.Workload) bool {
	var affected []*Subscription
	defer func() { updateAll(affected) }() // after the lock is released
	x.mu.Lock()
	defer x.mu.Unlock()
	pods := x.pods[cluster]
	if reflect.DeepEqual(pods[key], w) { // most updates change only the status
		return false
	}
	pods[key] = w
	if w == nil {
		delete(pods, key)
	}
	if waiting := x.watchers[key]; waiting != nil {
		waiting.Notify()
	}
	affected = x.subscriptions[key]
	return true
}

func updateAll(all []*Subscription) {
	for _, s := range all {
		s.update(false)
	}
}

// Listed reports whether the pods of a cluster have been listed. For "" and for a cluster that is not watched, it
// reports whether those of all clusters have.
func (x *Index) Listed(cluster string) bool {
	_, listed := x.find(Query{Cluster: cluster})
	return listed
}

// Workloads returns all pods.
func (x *Index) Workloads() (all []policy.Workload) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for cluster, pods := range x.pods {
		for _, w := range pods {
			all = append(all, *x.asEnforced(cluster, w))
			all[len(all)-1].Cluster = cluster
		}
	}
	return all
}

// Query selects a pod. An empty Cluster means any.
type Query struct {
	Key
	Cluster, ServiceAccount string
}

// Watch follows the pod that a query selects.
type Watch struct {
	index   *Index
	query   Query
	changes *watchers
}

// Watch waits until the query's cluster is listed, and starts a Watch, which the caller must close.
func (x *Index) Watch(ctx context.Context, q Query) (*Watch, error) {
	for next := x.listing.Next(); !x.Listed(q.Cluster); next = x.listing.Next() {
		if !clock.Await(ctx, next) {
			return nil, ctx.Err()
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.watchers[q.Key] == nil {
		x.watchers[q.Key] = &watchers{}
	}
	x.watchers[q.Key].count++
	return &Watch{x, q, x.watchers[q.Key]}, nil
}

// Close ends the watch.
func (w *Watch) Close() {
	w.index.mu.Lock()
	defer w.index.mu.Unlock()
	w.changes.count--
	if w.changes.count == 0 {
		delete(w.index.watchers, w.query.Key)
	}
}

// Pod returns the pod as its Linkerd proxy sees it, or nil, and a channel that is closed when that may have changed.
func (w *Watch) Pod() (*policy.Workload, <-chan struct{}) {
	changed := w.changes.Next()
	pod, _ := w.index.find(w.query)
	w.index.mu.Lock()
	defer w.index.mu.Unlock()
	return w.index.asLinkerd(w.query.Cluster, pod), changed
}

// find returns the pod that a query selects, or nil, and whether its cluster has been listed, as Listed defines it.
// If several clusters match, the first in x.clusters wins.
func (x *Index) find(q Query) (_ *policy.Workload, listed bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	allListed := len(x.pods) == len(x.clusters)
	listed = x.pods[q.Cluster] != nil || allListed
	for _, cluster := range x.clusters {
		p := x.pods[cluster][q.Key]
		clusterMatches := q.Cluster == "" || q.Cluster == cluster
		if clusterMatches && p != nil && p.ServiceAccount == q.ServiceAccount {
			return p, listed
		}
	}
	return nil, listed
}

// Sets calls each with the pod's policy set whenever it may have changed, until ctx is canceled or each fails. It
// returns missing if there is no such pod.
func (w *Watch) Sets(ctx context.Context, v *percluster.Attachers, missing error, each func(*policy.Set) error) error {
	for {
		pod, podChanged := w.Pod()
		if pod == nil {
			return missing
		}
		workload := *pod
		workload.Cluster = w.query.Cluster
		if err := follow(ctx, v.Share(workload), podChanged, each); err != nil {
			return err
		}
	}
}

// follow calls each with a subscription's sets, and closes the subscription when it returns. It returns nil when until
// is closed.
func follow(ctx context.Context, s percluster.Subscription, until <-chan struct{}, each func(*policy.Set) error) error {
	defer s.Close()
	for {
		set, _, changed := s.Set()
		if set != nil {
			if err := each(set); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-until:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
