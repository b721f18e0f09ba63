package podauth

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// This file decides whether a node agent may act for a pod, and tells each agent the pods of its node.

var _ csr.NodeCluster = (*Cluster)(nil)

func refuse(reason, format string, args ...any) error {
	return deny(codes.PermissionDenied, reason, format, args...)
}

// CheckNodeAgent returns a denial unless the caller is a node agent with a pod-bound token.
func (c *Cluster) CheckNodeAgent(caller csr.Caller) error {
	return c.checkNodeAgent(caller, "the mesh's workloads")
}

// checkNodeAgent checks that the caller may act for the pods of its node. wanted names what it requested.
func (c *Cluster) checkNodeAgent(caller csr.Caller, wanted string) error {
	agent := caller.Namespace + "/" + caller.ServiceAccount
	switch {
	case c.Index == nil:
		return refuse(csr.ReasonNoPodWatch,
			"service account %s requested %s, which is not its own identity; only node agents may do that, and "+
				"not in cluster %s, whose pods are not watched", agent, wanted, c.name)
	case caller.Method != csr.MethodToken || caller.PodUID == "":
		return refuse(csr.ReasonTokenNoPod, "requesting another pod's identity requires a pod-bound token")
	case caller.Cluster != "" && caller.Cluster != c.name:
		return refuse(csr.ReasonCluster, "the caller belongs to cluster %s, not %s", caller.Cluster, c.name)
	case !c.agents[agent]:
		return refuse(csr.ReasonNotNodeAgent, "service account %s is not listed in the cluster's nodeAgents", agent)
	case caller.Node == "":
		return refuse(csr.ReasonNotOnNode, "the caller's node is not known")
	}
	return nil
}

// PodOnNode checks that the caller is a node agent, and that its node runs this live pod. A missing pod or account
// gives PermissionDenied instead of Unauthenticated, because the caller's own credential is valid.
func (c *Cluster) PodOnNode(ctx context.Context, caller csr.Caller, namespace, account, uid string) error {
	if err := c.checkNodeAgent(caller, namespace+"/"+account); err != nil {
		return err
	}
	err := c.Alive(ctx, namespace, account, caller.Node, csr.PodHash(c.name, uid))
	switch d, denied := errors.AsType[*csr.Denial](err); {
	case !denied || d.Code != codes.Unauthenticated:
		return err
	case d.Reason == csr.ReasonAccountGone: // the caller itself is authenticated
		return refuse(d.Reason, "%s", d.Detail)
	}
	return refuse(csr.ReasonNotOnNode, "node %s runs no live pod of %s/%s with UID %.80q",
		caller.Node, namespace, account, uid)
}

// NodePods returns the pods of a node agent's node, and a channel that is closed when they change. During an outage it
// returns the last known pods along with an error. The result must not be changed: it is the same pointer until the
// pods change.
func (c *Cluster) NodePods(caller csr.Caller) (*chanceryv1.NodePods, <-chan struct{}) {
	out := &chanceryv1.NodePods{Node: caller.Node}
	if err := c.checkNodeAgent(caller, "the pods of its node"); err != nil {
		out.Error = err.Error()
		return out, nil
	}
	w := c.Index
	if lag, listed := w.watch.Lag(time.Now()); !listed || lag > maxNodeLag {
		out.Error = "the server's pod watch is not synced"
		if !listed || lag >= w.maxOutage {
			return out, nil
		}
	}
	epoch, err := c.registrationsEpoch()
	if err != nil {
		out.Error = err.Error()
		return out, nil
	}
	list, changed := w.listOf(caller.Node, caller.PodUID, epoch, c.registrationsOf)
	switch {
	case list == nil:
		out.Error = cmp.Or(out.Error, "the agent's own pod is not among the pods of its node")
		return out, nil
	case out.Error == "":
		return list, changed
	}
	out.Pods = list.Pods
	return out, changed
}

// announceConditions signals every node when something changes that NodePods depends on for all of them, until ctx is
// canceled. The streams of thousands of agents then need not poll for that.
func (c *Cluster) announceConditions(ctx context.Context) {
	type conditions struct {
		synced, registered bool
		epoch              uint64
	}
	var last conditions
	task.Loop{Every: time.Second}.Run(ctx, task.Do(func() {
		synced := c.Index.synced(time.Now())
		epoch, err := c.registrationsEpoch()
		now := conditions{synced, err == nil, epoch}
		if now == last {
			return
		}
		last = now
		c.Index.notifyNodes()
	}))
}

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
	switch p, gone := c.Index.hashed(c.Index.hashOf(uid), time.Now()); {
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
