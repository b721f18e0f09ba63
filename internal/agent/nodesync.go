package agent

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// This file implements client.SyncConfig over all pods of a node.

// apply gives new roots and CRLs to every pod. One that cannot take them yet does not hold up the others.
func (n *node) apply(b *trust.Bundle) (first error) {
	n.mu.Lock()
	n.bundle = b
	n.mu.Unlock()
	for _, p := range n.all() {
		if err := p.apply(b); err != nil && first == nil {
			first = fmt.Errorf("pod %s: %w", p.name, err)
		}
	}
	return first
}

func (n *node) latestBundle() *trust.Bundle {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bundle
}

func (n *node) reissue(issuers [][]byte, within time.Duration) {
	for _, p := range n.all() {
		p.reissue(issuers, within)
	}
}

func (n *node) reconnected() {
	for _, p := range n.all() {
		p.reconnected()
	}
}

func (n *node) served() (ids []*trust.Identity, changed <-chan struct{}) {
	changed = n.changed.Next()
	for _, p := range n.all() {
		if id := p.identity(); id != nil {
			ids = append(ids, id)
		}
	}
	return ids, changed
}

// evidence covers every SVID that the agent holds or has handed out, including those of evicted pods.
func (n *node) evidence() (*chanceryv1.ConsumersState, <-chan struct{}) {
	changed := n.config.Table.Changed()
	var generation uint64
	if b := n.latestBundle(); b != nil {
		generation = b.Generation()
	}
	// SVIDs are read before the table: one that is handed out and replaced in between then appears in the table.
	pods := n.all()
	ids := make([]*trust.Identity, len(pods))
	for i, p := range pods {
		if ids[i] = p.identity(); ids[i] != nil {
			generation = min(generation, ids[i].Bundle.Generation())
		}
	}
	s := consumersState(n.config.Table, generation)
	for i, p := range pods {
		addHeld(s, ids[i], p.name)
	}
	return s, changed
}

func (n *node) notices() []string {
	out := n.config.NotEnforcing()
	for _, p := range n.all() {
		if why := p.Withheld(); why != "" {
			out = append(out, "CRLs are not served to pod "+p.name+": "+why)
		}
	}
	return out
}

func (n *node) names() (unknown, former []string) {
	return namesOf(n.config.Streams(), n.latestBundle())
}
