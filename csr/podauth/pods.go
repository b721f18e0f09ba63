package podauth

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

const (
	// maxBroken is how long the watch may be broken and still count as synced. After that the replica is cut off.
	maxBroken = 60 * time.Second
	// deletionLeeway is how long after its deletion time a pod is still live. It is the API server's own leeway for
	// tokens.
	deletionLeeway = 60 * time.Second
	// maxGone is how many deleted pods are remembered.
	maxGone = 4096
)

type podName struct{ namespace, name string }

// podHash is the result of csr.PodHash, by which an SVID names its pod.
type podHash [16]byte

// nodeAccount is a service account on a node, for which a node agent requests an SVID.
type nodeAccount struct{ node, namespace, account string }

// pod is the record that all users of the watch share.
type pod podwatch.Pod

func (p *pod) nodeAccount() nodeAccount { return nodeAccount{p.Node, p.Namespace, p.Account} }

func (p *pod) proxies() []podwatch.Proxy { return (*podwatch.Pod)(p).Proxies() }

// alive reports whether a pod may get SVIDs: it has not finished, and is at most deletionLeeway past its deletion time.
func (p *pod) alive(now time.Time) bool {
	at, deleted := (*podwatch.Pod)(p).Deletion()
	return p.Running && (!deleted || !now.After(at.Add(deletionLeeway)))
}

func (w *PodIndex) podOf(o *corev1.Pod) *pod { return (*pod)(w.shared.Record(o)) }

func (w *PodIndex) hashOf(uid string) podHash { return podHash(csr.PodHash(w.cluster, uid)) }

// PodIndex indexes the watched pods of a cluster, and its Nodes. It implements [csr.PodIndex]. Its methods do not
// block, and are safe for concurrent use.
type PodIndex struct {
	cluster   string
	maxOutage time.Duration // how long the index is used after the watch broke
	logger    *slog.Logger
	shared    *podwatch.Watch
	watch     interface { // shared, except in tests
		Run(context.Context)
		Lag(now time.Time) (lag time.Duration, listed bool)
	}
	nodeAgents map[string]bool // by NAMESPACE/ACCOUNT
	nodeWatch  *kube.Watch

	mu     sync.RWMutex // guards the rest
	byHash *collect.Keyed[podHash, pod]
	byNode map[string]*nodeIndex // without pods that have no node yet
	gone   map[podHash]struct{}  // pods that were seen and are gone; a UID is never reused
	ring   []podHash             // the keys of gone, as a ring buffer
	next   int                   // the oldest element of ring, once that is full

	nodes   map[string]nodeState // the Nodes that exist
	awaited map[string]bool      // nodes that have had a caller, and whose Node was never seen
}

func newPodIndex(cluster string, client *Client, log *slog.Logger) *PodIndex {
	w := &PodIndex{
		cluster: cluster, logger: log, maxOutage: DefaultMaxOutage, byNode: map[string]*nodeIndex{},
		byHash: collect.NewKeyed(func(p *pod) podHash { return p.Hash }), gone: map[podHash]struct{}{},
		nodes: map[string]nodeState{}, awaited: map[string]bool{},
	}
	w.shared = podwatch.New(podwatch.Config{
		Client: client.pods, Logger: log, Changed: w.apply, Hash: func(uid string) [16]byte { return w.hashOf(uid) },
	})
	w.watch = w.shared
	w.nodeWatch = w.newNodeWatch()
	return w
}

// missing returns why the watch is not synced, or "".
func (w *PodIndex) missing(now time.Time) string {
	switch lag, listed := w.watch.Lag(now); {
	case !listed:
		return "not listed yet"
	case lag >= w.maxOutage:
		return "the watch has been broken for longer than maxOutage (" + w.maxOutage.String() + ")"
	case lag >= maxBroken:
		return "the watch is broken; known pods are served until " + text.Time(now.Add(w.maxOutage-lag))
	}
	return ""
}

// outage returns when the pod watch broke, if it is broken and its last state may still be used.
func (w *PodIndex) outage(now time.Time) (began time.Time, ok bool) {
	lag, listed := w.watch.Lag(now)
	return now.Add(-lag), listed && lag > maxNodeLag && lag < w.maxOutage
}

// usable reports whether the index may answer for the pods that it has.
func (w *PodIndex) usable(now time.Time) bool {
	lag, listed := w.watch.Lag(now)
	return listed && lag < w.maxOutage
}

// synced reports whether the watch is up to date.
func (w *PodIndex) synced(now time.Time) bool { return isCurrent(w.watch.Lag(now)) }

func (w *PodIndex) size() int {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.byHash.Len()
}

// named looks up a pod by its name and UID. gone is set if the watch has seen that pod disappear. If p is nil and gone
// is false, the watch cannot tell: it has not seen the pod, or the index is too old.
func (w *PodIndex) named(n podName, uid string, now time.Time) (p *pod, gone bool) {
	if p := w.shared.Get(n.namespace, n.name); p != nil && p.UID == uid {
		return w.ifUsable((*pod)(p), now), false
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	_, gone = w.gone[w.hashOf(uid)]
	return nil, gone
}

// hashed looks up a pod by the hash of its UID. Its results mean the same as those of named.
func (w *PodIndex) hashed(h podHash, now time.Time) (p *pod, gone bool) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	if p := w.byHash.Get(h); p != nil {
		return w.ifUsable(p, now), false
	}
	_, gone = w.gone[h]
	return nil, gone
}

// has reports whether the index has a pod, however old the index is.
func (w *PodIndex) has(uid string) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.byHash.Get(w.hashOf(uid)) != nil
}

// get returns the pod with a hash, however old the index is, or nil.
func (w *PodIndex) get(h podHash) *pod {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.byHash.Get(h)
}

// all yields every pod, however old the index is. It holds the lock, so the loop must not call the index.
func (w *PodIndex) all(yield func(*pod) bool) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	for p := range w.byHash.All() {
		if !yield(p) {
			return
		}
	}
}

// ifUsable returns p, or nil if the index is too old.
func (w *PodIndex) ifUsable(p *pod, now time.Time) *pod {
	if !w.usable(now) {
		return nil
	}
	return p
}

// runs reports whether a live pod has that node and account, as far as the watch knows.
func (w *PodIndex) runs(at nodeAccount, now time.Time) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.usable(now) && w.livesAt(at, now)
}

// livesAt reports whether the index, however old, has a live pod with that node and account. The caller holds mu.
func (w *PodIndex) livesAt(at nodeAccount, now time.Time) bool {
	n := w.byNode[at.node]
	return n != nil && slices.ContainsFunc(n.pods, func(p *pod) bool { return p.nodeAccount() == at && p.alive(now) })
}

// apply updates the index with the changes of one event or list.
func (w *PodIndex) apply(changes []podwatch.Change) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range changes {
		old := (*pod)(c.Old)
		p := (*pod)(c.New)
		if old != nil && (p == nil || p.UID != old.UID) { // deleted, or replaced under the same name
			if known := w.byHash.Get(old.Hash); known != nil {
				w.removeFromNode(known)
				w.byHash.Delete(old.Hash)
			}
			w.bury(old.Hash)
		}
		if p != nil {
			w.putOnNode(w.byHash.Put(p), p)
		}
	}
}

// bury remembers that a pod is gone. Beyond maxGone, it forgets the oldest such pod. The caller holds mu for writing.
func (w *PodIndex) bury(h podHash) {
	if _, ok := w.gone[h]; ok {
		return
	}
	if len(w.ring) < maxGone {
		w.ring = append(w.ring, h)
	} else {
		delete(w.gone, w.ring[w.next])
		w.ring[w.next] = h
		w.next = (w.next + 1) % maxGone
	}
	w.gone[h] = struct{}{}
}
