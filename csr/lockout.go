package csr

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// This file informs the ledger, which tracks who holds which certificates, and whom a rotation therefore waits for. A
// rotation must wait for a client that is alive but fails to get a certificate. It must not wait for one that is gone,
// revoked or evicted.

// PodIndex is implemented by a Cluster that may watch pods.
type PodIndex interface {
	// Running reports whether the pod with the given PodHash is running, on a node that also runs a pod of the service
	// account. Known is false if pods are not watched. It does not block.
	Running(hash []byte, namespace, account string) (running, known bool)
}

// running reports whether a client still needs the identity that it was issued. A revoked identity counts as not
// running, so that no rotation waits for it. known is false if the server cannot tell, as when pods are not watched.
func (s *Service) running(c evidence.Client) (running, known bool) {
	id, err := trust.ParseID(c.Identity)
	revoked := s.distributor.Revoked()
	if err != nil || revoked.Identity(c.Identity) || revoked.Identity(c.Caller) {
		return false, true
	}
	pods, watched := s.clusters[c.Cluster].Cluster.(PodIndex)
	namespace, account, ok := id.Workload()
	if !watched || !ok {
		return false, false
	}
	return pods.Running(c.Pod, namespace, account)
}

// excluded reports whether a consumer's machine has lost its enrollment, or its only identity is revoked. A node agent
// is never excluded, because it holds the identities of many pods.
func (s *Service) excluded(identity string, o evidence.Origin) bool {
	if o.Machine != "" {
		return s.machines != nil && s.machines.Enrolled(o.Machine, o.MachineUID) != nil
	}
	return !o.NodeAgent && s.distributor.Revoked().Identity(identity)
}

// nodeIndex is implemented by a Cluster that may watch Nodes.
type nodeIndex interface {
	// NodeKey returns a hash of a Node's UID, or 0 if the Node is not known.
	NodeKey(name string) uint32
	// NodeGivenUp reports whether a Node is deleted, or Kubernetes has marked it as shut down.
	NodeGivenUp(name string) bool
	// GoneWithNode reports whether both a Node and the pod that ran on it no longer exist.
	GoneWithNode(evidence.Placement) bool
}

// nodes implements evidence.Nodes, from the clusters' watches of Nodes and from the revocations.
type nodes struct{ *Service }

func (n nodes) GivenUp(cluster, node string) bool {
	index, ok := n.clusters[cluster].Cluster.(nodeIndex)
	return ok && index.NodeGivenUp(node)
}

func (n nodes) Gone(at evidence.Placement) bool {
	index, ok := n.clusters[at.Cluster].Cluster.(nodeIndex)
	return ok && index.GoneWithNode(at)
}

func (n nodes) Revoked(cluster, node string, issued time.Time) bool {
	return n.distributor.Revoked().Node(cluster, node, issued)
}

// nodeKey returns the hash of the UID of a caller's Node, or 0 if that Node is unknown. It is unrelated to
// caller.nodeKey, which is a name.
func (s *Service) nodeKey(c caller) uint32 {
	if index, ok := s.clusters[c.Cluster].Cluster.(nodeIndex); ok {
		return index.NodeKey(c.Node)
	}
	return 0
}

// origin describes where a caller runs to the ledger.
func (s *Service) origin(c caller, nodeAgent bool) evidence.Origin {
	return evidence.Origin{
		Cluster: c.Cluster, Node: c.Node, PodName: c.pod(), Machine: c.Machine, MachineUID: c.MachineUID,
		NodeAgent: nodeAgent, NodeKey: s.nodeKey(c),
	}
}

// isNodeAgent reports whether a caller may serve the pods of its node.
func (s *Service) isNodeAgent(c caller) bool {
	cluster, ok := s.clusters[c.Cluster].Cluster.(interface{ CheckNodeAgent(Caller) error })
	return ok && cluster.CheckNodeAgent(c.Caller) == nil
}

// client describes a caller to the ledger.
func (c caller) client(identity string, exact bool) evidence.Client {
	return evidence.Client{
		Cluster: c.Cluster, Pod: c.attestation.PodHash, Identity: identity, Exact: exact, Renews: true,
		Caller: c.ID.String(), Location: c.nodeKey(), Remote: c.remote, Machine: c.Machine, MachineUID: c.MachineUID,
	}
}

// recordRefusal tells the ledger of a refusal that locks a client out, so that rotations keep waiting for that client.
// It skips transient refusals, and those of workloads that are meant to get no certificate.
func (s *Service) recordRefusal(c caller, asked string, d *Denial) {
	if c.Method == MethodEnroll {
		return
	}
	switch d.Reason {
	case ReasonDomain:
		s.ledger.Lockouts.RefusedDomain(c.client(asked, true))
	case ReasonRevoked, ReasonSVIDRevoked, ReasonPodGone, ReasonAccountGone, ReasonNotOnNode, ReasonNoCredential,
		ReasonRegistration, ReasonMachineUnknown, ReasonAudience, ReasonJWTDisabled, reasonChoice:
	// Any final refusal with another reason may be a lockout.
	default:
		switch d.Code {
		case codes.Unauthenticated, codes.PermissionDenied, codes.InvalidArgument, codes.FailedPrecondition:
			s.ledger.Lockouts.Failed(c.remote, "a request from its address was refused with "+d.Reason)
		}
	}
}
