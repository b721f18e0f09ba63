package kube

import (
	"slices"
	"time"
)

// Running implements csr.PodIndex. It uses the last known state while the watch is broken, and assumes that a pod
// runs until pods have been listed.
func (c *Cluster) Running(hash []byte, namespace, account string) (running, known bool) {
	w, now := c.pods, time.Now()
	if w == nil || len(hash) != len(podHash{}) {
		return false, false
	}
	if _, listed := w.watch.Lag(now); !listed {
		return true, true
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	alive := func(p *pod) bool { return p != nil && p.alive(now) }
	p := w.byHash[podHash(hash)]
	return alive(p) && slices.ContainsFunc(w.byPlace[place{p.node, namespace, account}], alive), true
}
