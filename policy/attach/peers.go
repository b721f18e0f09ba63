package attach

import "github.com/chancery-project/chancery/policy"

// Peer returns a workload's mTLS modes, without subscribing to it.
func (a *Attacher) Peer(w policy.Workload) policy.PeerModes {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.limits != nil && a.limits.closed[w.Namespace] != nil {
		return strict
	}
	return a.join(a.peersOf(&node{workload: w}))
}

// PeersChanged returns a channel that is closed when the results of Peer or Known may have changed.
func (a *Attacher) PeersChanged() <-chan struct{} { return a.peers.Next() }

// Preview returns the objects that select a workload, without subscribing to it and regardless of limits. It returns
// nil until all sources are ready.
func (a *Attacher) Preview(w policy.Workload) *policy.Set {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.waiting) > 0 {
		return nil
	}
	s := &policy.Set{Workload: w, Mesh: a.mesh}
	s.Workload.Pod = nil
	a.fill(&node{workload: w}, s)
	return s
}
