package agent

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
)

// This file applies what a node agent receives over Sync.

var (
	_ client.NodeHandler = (*node)(nil)
	_ client.Renamer     = (*node)(nil)
)

// SetPods starts fetching SVIDs for new pods and evicts those that are gone.
func (n *node) SetPods(ctx context.Context, list *chanceryv1.NodePods) {
	defer n.changed.Notify()
	if list.GetError() != "" {
		n.setStalePods(ctx, list)
		return
	}
	n.mu.Lock()
	gone := maps.Clone(n.pods.byUID)
	for _, m := range list.GetPods() {
		spec := specOf(m)
		if p := n.pods.byUID[spec.UID]; p != nil {
			p.setSpec(spec)
			n.starter.setRegistrations(p, nil)
			delete(gone, spec.UID)
		} else {
			n.addPod(ctx, cacheEntry{Pod: spec})
		}
	}
	n.pods.completeList(gone)
	n.listErr = nil
	n.mu.Unlock()
	for _, p := range gone {
		p.evict()
		n.conns.Disconnect(p.uid)
		p.logger.Info("pod is gone; evicted its identity")
	}
	n.extensions.listed()
}

// setStalePods handles a list with an error, which has the pods that a cut-off server last saw, if any. It may be older
// than what the agent knows, so it evicts nothing, and only fills the gaps of a restarted agent's cache.
func (n *node) setStalePods(ctx context.Context, list *chanceryv1.NodePods) {
	n.mu.Lock()
	n.listErr = fmt.Errorf("the server does not list the pods of this node: %.500s", list.GetError())
	n.config.Logger.Warn("new pods get no identity", "reason", n.listErr.Error())
	for _, m := range list.GetPods() {
		switch p := n.pods.byUID[m.GetUid()]; {
		case n.pods.listed:
		case p == nil:
			n.addPod(ctx, cacheEntry{Pod: specOf(m)})
		default: // the cache has no signals, and renewals go on during the outage
			spec := *p.spec.Load()
			spec.signal = signalOf(m.GetSignal())
			p.setSpec(&spec)
		}
	}
	n.mu.Unlock()
	if len(list.GetPods()) > 0 {
		n.extensions.listed()
	}
}

// Rename implements client.Renamer. A registration without names of its own has those of its pod.
func (n *node) Rename(leaf *x509.Certificate) {
	for _, p := range n.all() {
		if id := p.identity(); id == nil || !id.Leaf().Equal(leaf) {
			continue
		}
		p.Rename(leaf)
		for _, m := range p.registered.members() {
			m.Renew(renameSpread)
		}
	}
}

func (n *node) Reconnect() <-chan struct{} { return n.reconnect }

// Disconnected records that the Sync stream has closed, so that the agent may now miss new pods.
func (n *node) Disconnected() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pods.following = false
}
