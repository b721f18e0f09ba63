package evidence

import (
	"strings"
	"time"
)

// WatchNodes sets the functions that release disconnected consumers by their node. givenUp reports whether Kubernetes
// has given it up, and revoked whether every SVID that it got up to a time is revoked. Neither may block.
func (l *Ledger) WatchNodes(
	givenUp func(cluster, node string) bool, revoked func(cluster, node string, issued time.Time) bool,
) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodeGivenUp = givenUp
	l.nodeRevoked = revoked
}

// leftWithNode reports whether WatchNodes releases a disconnected consumer. The caller holds mu and the shard.
func (l *Ledger) leftWithNode(e *entry) bool {
	o := e.origin
	switch c := e.holder; {
	case l.nodeGivenUp == nil:
		return false
	case c != nil: // such as a ztunnel
		node, onNode := strings.CutPrefix(c.Location, c.Cluster+"/")
		return onNode && c.Machine == "" && l.nodeGivenUp(c.Cluster, node)
	case o.node() == "":
		return false
	case o.NodeAgent:
		return l.nodeGivenUp(o.Cluster, o.Node) || l.nodeRevoked(o.Cluster, o.Node, e.lastContact())
	default:
		return e.pod != severalPods && l.nodeGivenUp(o.Cluster, o.Node)
	}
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
