package kube

import "time"

// Running implements csr.PodIndex. It uses the last known state while the watch is broken, and assumes that a pod
// runs until pods have been listed.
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
	at := place{p.Node, namespace, account}
	return p.place() == at || w.livesAt(at, now), true
}
