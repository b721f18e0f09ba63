package evidence

import (
	"strings"
	"time"
)

// This file releases the disconnected consumers of a Kubernetes node that is lost or revoked.

// Nodes knows the nodes of the clusters. Its methods must not block.
type Nodes interface {
	// GivenUp reports whether Kubernetes has given up the node of that name. It may return.
	GivenUp(cluster, node string) bool
	// Gone reports whether both the Node and the pod no longer exist.
	Gone(Placement) bool
	// Revoked reports whether every SVID that a node got up to a time is revoked.
	Revoked(cluster, node string, issued time.Time) bool
}

// WatchNodes lets the ledger release disconnected consumers by their node.
func (l *Ledger) WatchNodes(n Nodes) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes = n
}

// Placement is the Node and the pod in which a consumer was last seen.
type Placement struct {
	Cluster, Node string
	NodeKey       uint32 // see Origin
	// Either PodKey or PodName identifies the pod. The name is for a node agent whose table has been in several pods.
	PodKey  uint64
	PodName string
}

// placement returns where a consumer was last seen. known is false for a consumer that no node's loss releases.
func (e *entry) placement() (_ Placement, known bool) {
	if c := e.holder; c != nil { // such as a ztunnel
		node, onNode := strings.CutPrefix(c.Location, c.Cluster+"/")
		return Placement{c.Cluster, node, c.NodeKey, PodKey(c.Pod), ""}, onNode && c.Machine == ""
	}
	o := &e.origin
	onNode := o.Node != "" && o.Machine == ""
	if e.pod == severalPods {
		return Placement{o.Cluster, o.Node, o.NodeKey, 0, o.PodName}, onNode && o.NodeAgent
	}
	return Placement{o.Cluster, o.Node, o.NodeKey, e.pod, ""}, onNode
}

// leftWithNode reports whether its node's state releases a disconnected consumer. The caller holds mu and the shard.
func (l *Ledger) leftWithNode(e *entry) bool {
	at, known := e.placement()
	if l.nodes == nil || !known {
		return false
	}
	revoked := func() bool { return e.origin.NodeAgent && l.nodes.Revoked(at.Cluster, at.Node, e.lastContact()) }
	return l.nodes.GivenUp(at.Cluster, at.Node) || revoked() || l.goneWithNode(e)
}

// goneWithNode reports whether both the consumer's Node and its pod no longer exist. The release is then final, even if
// another Node takes the name. The caller holds mu and the shard.
func (l *Ledger) goneWithNode(e *entry) bool {
	at, known := e.placement()
	identified := at.NodeKey != 0 && (at.PodKey != 0 || at.PodName != "")
	return l.nodes != nil && known && identified && l.nodes.Gone(at)
}

// lastContact returns a time by which every certificate in an agent's entry was issued.
func (e *entry) lastContact() time.Time {
	var at int64
	for _, x := range e.issued {
		at = max(at, x.at)
	}
	for i := range e.reports {
		at = max(at, e.reports[i].at)
	}
	return time.UnixMilli(at + 1)
}
