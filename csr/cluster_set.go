package csr

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/rotate/evidence"
)

// DefaultMaxRenewalAge is how long after its last token an SVID may renew by certificate.
const DefaultMaxRenewalAge = 24 * time.Hour

// ClusterConfig configures a cluster whose workloads may request certificates.
type ClusterConfig struct {
	Cluster       Cluster
	Pods          PodIndex      // nil if the cluster's pods are not watched
	MaxRenewalAge time.Duration // 0 = DefaultMaxRenewalAge
	// DownstreamAccount (NAMESPACE/NAME) marks a cluster that has its own CA. Only that account is then accepted, and
	// only by DownstreamService and FollowService.
	DownstreamAccount string
}

// RenewalAge returns MaxRenewalAge, or its default.
func (c ClusterConfig) RenewalAge() time.Duration {
	return cmp.Or(c.MaxRenewalAge, DefaultMaxRenewalAge)
}

// PodIndex knows the pods and the Nodes of a cluster. Its methods do not block, and are safe for concurrent use.
// *podauth.PodIndex implements it.
type PodIndex interface {
	// Running reports whether the pod with the given PodHash is running, on a node that also runs a pod of the service
	// account. known is false if the hash names no pod.
	Running(hash []byte, namespace, account string) (running, known bool)
	// PodGone reports whether the pod with the given PodHash is known to be deleted or terminated.
	PodGone(hash []byte) bool
	// NodeKey returns a hash of a Node's UID, or 0 if the Node is not known.
	NodeKey(name string) uint32
	// NodeGivenUp reports whether a Node is deleted, or Kubernetes has marked it as shut down.
	NodeGivenUp(name string) bool
	// GoneWithNode reports whether both a Node and the pod that ran on it no longer exist.
	GoneWithNode(evidence.Placement) bool
}

// clusterSet holds the configured clusters by name. It is immutable.
type clusterSet map[string]ClusterConfig

// named selects a cluster by name. The name may be omitted only if there is one cluster. The token's issuer is not
// used.
func (s clusterSet) named(name string) (string, ClusterConfig, *Denial) {
	if name == "" && len(s) == 1 {
		for name, c := range s {
			return name, c, nil
		}
	}
	if c, ok := s[name]; ok && name != "" {
		return name, c, nil
	}
	return "", ClusterConfig{}, unauthenticated(ReasonCluster, "clusterid %.80q is not configured; known clusters: %v",
		name, slices.Sorted(maps.Keys(s)))
}

// nodeHash returns the hash of the UID of a caller's Node, or 0 if that Node is unknown.
func (s clusterSet) nodeHash(c caller) uint32 {
	if pods := s[c.Cluster].Pods; pods != nil {
		return pods.NodeKey(c.Node)
	}
	return 0
}

// origin describes where a caller runs to the ledger.
func (s clusterSet) origin(c caller, nodeAgent bool) evidence.Origin {
	return evidence.Origin{
		Cluster: c.Cluster, Node: c.Node, PodName: c.pod(), Machine: c.Machine, MachineUID: c.MachineUID,
		NodeAgent: nodeAgent, NodeKey: s.nodeHash(c),
	}
}

// isNodeAgent reports whether a caller may serve the pods of its node.
func (s clusterSet) isNodeAgent(c caller) bool {
	cluster, ok := s[c.Cluster].Cluster.(interface{ CheckNodeAgent(Caller) error })
	return ok && cluster.CheckNodeAgent(c.Caller) == nil
}
