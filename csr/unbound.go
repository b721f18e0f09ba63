package csr

import (
	"context"

	"github.com/chancery-project/chancery/ca"
)

// UnboundCluster is a Cluster that can check workloads without a pod, such as VMs.
type UnboundCluster interface {
	// AccountAlive checks that an SVID obtained with an unbound token may be renewed: such tokens are still accepted,
	// and the ServiceAccount exists. If uid is not empty, the ServiceAccount must have it.
	AccountAlive(ctx context.Context, namespace, account, uid string) error
}

// checkAlive checks that the workload of an attestation still exists. For a VM, whose attestation has neither a pod nor
// a node, that is its ServiceAccount. An attestation with a node but no pod belongs to an SVID that a node agent
// requested. It goes to Alive, which refuses it where pods are watched.
func checkAlive(ctx context.Context, c Cluster, namespace, account string, att *ca.Attestation) error {
	if u, ok := c.(UnboundCluster); ok && len(att.PodHash) == 0 && att.Node == "" {
		return u.AccountAlive(ctx, namespace, account, att.AccountUID)
	}
	return c.Alive(ctx, namespace, account, att.Node, att.PodHash)
}
