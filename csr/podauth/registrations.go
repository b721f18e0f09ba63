package podauth

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// registrar supplies the registrations of pods: the further SPIFFE IDs that ClusterSPIFFEID objects give them. Its
// methods do not block, and do not call the Cluster.
type registrar interface {
	// Epoch returns a number that changes whenever Listed may have another result for an unchanged pod. The error is
	// why the registrations are not known.
	Epoch() (uint64, error)
	// Listed returns a pod's registrations for its agent.
	Listed(*podwatch.Pod) []*chanceryv1.PodRegistration
	// Terms returns the terms of the pod's registration with this path, or a *csr.Denial.
	Terms(p *podwatch.Pod, path string) (csr.Terms, error)
}

// SetRegistrar gives pods registrations. Call it before Run.
func (c *Cluster) SetRegistrar(r registrar) { c.registrar = r }

func (c *Cluster) registrationsEpoch() (uint64, error) {
	if c.registrar == nil {
		return 0, nil
	}
	return c.registrar.Epoch()
}

func (c *Cluster) registrationsOf(p *pod) []*chanceryv1.PodRegistration {
	if c.registrar == nil {
		return nil
	}
	return c.registrar.Listed((*podwatch.Pod)(p))
}

// PodRegistration returns the service account of a pod on a node agent's node, and the terms of the pod's registration
// with this path. It does not check that the pod is live.
func (c *Cluster) PodRegistration(
	caller csr.Caller, uid, path string,
) (namespace, account string, terms csr.Terms, err error) {
	if err := c.checkNodeAgent(caller, "a pod's registration"); err != nil {
		return "", "", terms, err
	}
	switch p, gone := c.pods.hashed(c.pods.hashOf(uid), time.Now()); {
	case c.registrar == nil:
		err = refuse(csr.ReasonRegistration, "cluster %s has no clusterSPIFFEIDs in the server's config", c.name)
	case !gone && (p == nil || p.Node == ""): // the watch may be behind, so the agent should retry
		err = deny(codes.Unavailable, csr.ReasonPodUnknown, "the pod watch has no pod with UID %.80q on a node", uid)
	case gone || p.Node != caller.Node:
		err = refuse(csr.ReasonNotOnNode, "node %s runs no live pod with UID %.80q", caller.Node, uid)
	default:
		terms, err = c.registrar.Terms((*podwatch.Pod)(p), path)
		return p.Namespace, p.Account, terms, err
	}
	return "", "", terms, err
}
