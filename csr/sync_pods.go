package csr

import (
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// callerPods implements hub.PodNames for a caller's own pod and, if it is a node agent, for those of its node.
type callerPods struct {
	names   Names
	cluster string
	pod     []byte      // the PodHash of the caller's pod
	node    *callerNode // nil unless the caller is a node agent
}

// PodNames returns the DNS names of all these pods, or nil while the list would be incomplete. The channel is closed
// when the names may have changed.
func (p *callerPods) PodNames() (*chanceryv1.PodNames, <-chan struct{}) {
	changed := p.names.PodsChanged()
	hashes := [][]byte{p.pod}
	if p.node != nil {
		list, _ := p.node.Pods()
		if list.GetError() != "" {
			return nil, changed
		}
		for _, pod := range list.GetPods() {
			if hash := PodHash(p.cluster, pod.GetUid()); !slices.Equal(hash, p.pod) {
				hashes = append(hashes, hash)
			}
		}
	}
	all := new(chanceryv1.PodNames)
	for _, hash := range hashes {
		dns, _, failure := p.names.OfPod(p.cluster, hash)
		if failure != nil {
			return nil, changed
		}
		if len(dns) > 0 {
			all.Pods = append(all.Pods, &chanceryv1.PodNames_Pod{PodHash: hash, DnsNames: dns})
		}
	}
	return all, changed
}

// callerNode implements hub.Node for one caller.
type callerNode struct {
	cluster Cluster
	caller  Caller
}

func (n *callerNode) Pods() (*chanceryv1.NodePods, <-chan struct{}) {
	if cluster, ok := n.cluster.(NodeCluster); ok {
		return cluster.NodePods(n.caller)
	}
	return &chanceryv1.NodePods{Error: noNodeAgents}, nil
}
