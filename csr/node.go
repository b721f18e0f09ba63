package csr

import (
	"context"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// NodeCluster is a Cluster that supports node agents; see csr/podauth/node_agents.go.
type NodeCluster interface {
	Cluster

	// PodOnNode checks that the caller is a node agent and that its node runs this live pod.
	PodOnNode(ctx context.Context, caller Caller, namespace, account, uid string) error

	// NodePods returns the pods of a node agent's node, or the reason why not. The channel is closed when the pods
	// change; changes of the error are not signaled. NodePods does not block.
	NodePods(caller Caller) (*chanceryv1.NodePods, <-chan struct{})
}

const noNodeAgents = "the cluster does not support node agents"

// podIdentity authorizes a node agent's request for one pod. The certificate is bound to that pod and follows a
// migration's plan, as if the pod had requested it.
func (gr *grantor) podIdentity(
	ctx context.Context, call *IssuerCall, c caller, id trust.ID, uid string,
) (grant, *Denial) {
	namespace, account, ok := id.Workload()
	if !ok || id.Reserved() {
		return grant{}, notAllowed("%s is not a workload identity", id)
	}
	cluster, ok := gr.clusters[c.Cluster].Cluster.(NodeCluster)
	if !ok {
		return grant{}, &Denial{Code: codes.PermissionDenied, Reason: ReasonNoPodWatch, Detail: noNodeAgents}
	}
	if d := gr.validity.notRevoked(c.ID, nil); d != nil {
		return grant{}, d
	}
	if err := cluster.PodOnNode(ctx, c.Caller, namespace, account, uid); err != nil {
		return grant{}, asDenial(err)
	}
	return planned(call, id, &ca.Attestation{
		Cluster: c.Cluster, Node: c.Node, PodHash: PodHash(c.Cluster, uid), Time: c.AttestedAt,
	})
}
