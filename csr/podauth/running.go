package podauth

import (
	"time"

	"github.com/chancery-project/chancery/kube/podwatch"
)

// Running reports whether the pod with a csr.PodHash is live, and it or another live pod on its node has the service
// account. For a node agent, that is the pod whose identity it has requested. known is false if pods are not watched.
// It uses the last known state while the watch is broken, and assumes that a pod runs until pods have been listed.
func (c *Cluster) Running(hash []byte, namespace, account string) (running, known bool) {
	w := c.pods
	now := time.Now()
	if w == nil || len(hash) != len(podHash{}) {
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

// PodsKnown reports whether pods are watched, and whether the watch is up to date.
func (c *Cluster) PodsKnown() (watched, synced bool) {
	if c.pods == nil {
		return false, false
	}
	return true, isCurrent(c.pods.watch.Lag(time.Now()))
}

// PodGone reports whether the watch has seen the pod with the given csr.PodHash terminate or be deleted.
func (c *Cluster) PodGone(hash []byte) bool {
	if c.pods == nil || len(hash) != len(podHash{}) {
		return false
	}
	now := time.Now()
	p, gone := c.pods.hashed(podHash(hash), now)
	return gone || (p != nil && !p.alive(now))
}

// LivePod returns the pod with a csr.PodHash, or nil if it has finished, is being deleted, or is on a node that
// Kubernetes has given up. Pods must be watched.
func (c *Cluster) LivePod(hash [16]byte) *podwatch.Pod {
	w := c.pods
	w.mu.RLock()
	defer w.mu.RUnlock()
	if p := w.byHash.Get(hash); p != nil && p.stays() && !w.givenUp(p.Node, time.Now()) {
		return (*podwatch.Pod)(p)
	}
	return nil
}

// LivePodsOn returns the pods of a node that LivePod would return.
func (c *Cluster) LivePodsOn(node string) (all []*podwatch.Pod) {
	w := c.pods
	w.mu.RLock()
	defer w.mu.RUnlock()
	if n := w.byNode[node]; n != nil && !w.givenUp(node, time.Now()) {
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
