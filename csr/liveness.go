package csr

import (
	"time"

	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// liveness tells the ledger which holders of certificates a rotation must wait for. It must wait for a client that is
// alive but fails to get a certificate. It must not wait for one that is gone, revoked or evicted.
type liveness struct {
	clusters    clusterSet
	distributor Distributor
	machines    Machines // may be nil
}

// running reports whether a client still needs the identity that it was issued. A revoked identity counts as not
// running, so that no rotation waits for it. known is false if the server cannot tell, as when pods are not watched.
func (l *liveness) running(c evidence.Client) (running, known bool) {
	id, err := trust.ParseID(c.Identity)
	revoked := l.distributor.Revoked()
	if err != nil || revoked.Identity(c.Identity) || revoked.Identity(c.Caller) {
		return false, true
	}
	pods := l.clusters[c.Cluster].Pods
	namespace, account, ok := id.Workload()
	if pods == nil || !ok {
		return false, false
	}
	return pods.Running(c.Pod, namespace, account)
}

// excluded reports whether a consumer's machine has lost its enrollment, or its only identity is revoked. A node agent
// is never excluded, because it holds the identities of many pods.
func (l *liveness) excluded(identity string, o evidence.Origin) bool {
	if o.Machine != "" {
		return l.machines != nil && l.machines.Enrolled(o.Machine, o.MachineUID) != nil
	}
	return !o.NodeAgent && l.distributor.Revoked().Identity(identity)
}

// GivenUp implements evidence.Nodes.
func (l *liveness) GivenUp(cluster, node string) bool {
	pods := l.clusters[cluster].Pods
	return pods != nil && pods.NodeGivenUp(node)
}

// Gone implements evidence.Nodes.
func (l *liveness) Gone(at evidence.Placement) bool {
	pods := l.clusters[at.Cluster].Pods
	return pods != nil && pods.GoneWithNode(at)
}

// Revoked implements evidence.Nodes.
func (l *liveness) Revoked(cluster, node string, issued time.Time) bool {
	return l.distributor.Revoked().Node(cluster, node, issued)
}
