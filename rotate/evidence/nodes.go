package evidence

import (
	"strings"
	"time"
)

// Nodes knows the nodes of the clusters. Its methods must not block.
type Nodes interface {
	// GivenUp reports whether Kubernetes has given up the node of that name. It may return.
	GivenUp(cluster, node string) bool
	// Gone reports whether both the Node and the pod no longer exist.
	Gone(Placement) bool
	// Revoked reports whether every SVID that a node got up to a time is revoked.
	Revoked(cluster, node string, issued time.Time) bool
}

// Placement is the Node and the pod in which a consumer was last seen.
type Placement struct {
	Cluster, Node string
	NodeKey       uint32 // see Origin
	// Either PodKey or PodName identifies the pod. The name is for a node agent whose table has been in several pods.
	PodKey  uint64
	PodName string
}

// placementOf returns where a consumer was last seen. known is false for a consumer that no node's loss releases.
func placementOf(e *entry) (_ Placement, known bool) {
	if c := e.client.caller; c != nil { // such as a ztunnel
		node, onNode := strings.CutPrefix(c.Location, c.Cluster+"/")
		return Placement{c.Cluster, node, c.NodeKey, PodKey(c.Pod), ""}, onNode && c.Machine == ""
	}
	o := &e.agent.origin
	onNode := o.Node != "" && o.Machine == ""
	if e.pod == severalPods {
		return Placement{o.Cluster, o.Node, o.NodeKey, 0, o.PodName}, onNode && o.NodeAgent
	}
	return Placement{o.Cluster, o.Node, o.NodeKey, e.pod, ""}, onNode
}
