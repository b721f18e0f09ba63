package podauth

import (
	"time"

	"github.com/chancery-project/chancery/kube/podwatch"
)

// Running reports whether the pod with a csr.PodHash is live, and it or another live pod on its node has the service
// account. For a node agent, that is the pod whose identity it has requested. known is false for an invalid hash.
// It uses the last known state while the watch is broken, and assumes that a pod runs until pods have been listed.
func (w *PodIndex) Running(hash []byte, namespace, account string) (running, known bool) {
	now := time.Now()
	if len(hash) != len(podHash{}) {
		return false, false
	}
	if _, listed := w.watch.Lag(now); !listed {
		return true, true
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	p := w.byHash.Get(podHash(hash))
	if p == nil || !p.alive(now) {
		return false, true
	}
	at := nodeAccount{p.Node, namespace, account}
	return p.nodeAccount() == at || w.livesAt(at, now), true
}

// PodGone reports whether the watch has seen the pod with the given csr.PodHash terminate or be deleted.
func (w *PodIndex) PodGone(hash []byte) bool {
	if len(hash) != len(podHash{}) {
		return false
	}
	now := time.Now()
	p, gone := w.hashed(podHash(hash), now)
	return gone || (p != nil && !p.alive(now))
}

// stayingOn returns the pods of a node that have not finished and are not being deleted.
func (w *PodIndex) stayingOn(node string) (all []*podwatch.Pod) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	if n := w.byNode[node]; n != nil {
		for _, p := range n.pods {
			if p.stays() {
				all = append(all, (*podwatch.Pod)(p))
			}
		}
	}
	return all
}

// stays reports whether a pod has not finished and is not being deleted. Unlike alive, it allows no leeway.
func (p *pod) stays() bool {
	_, deleted := (*podwatch.Pod)(p).Deletion()
	return p.Running && !deleted
}
