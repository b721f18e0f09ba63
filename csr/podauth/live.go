package podauth

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/kube/names"
)

// checkLive returns a denial unless the pod is live, and has the given service account and node. An empty node is any.
func (p *pod) checkLive(account, node string, now time.Time) error {
	switch {
	case p.Account != account:
		return deny(codes.Unauthenticated, csr.ReasonPodMismatch,
			"pod %s/%s runs as service account %q, not %q", p.Namespace, p.Name, p.Account, account)
	case node != "" && p.Node != node:
		return deny(codes.Unauthenticated, csr.ReasonPodMismatch,
			"pod %s/%s is on node %q, not %q", p.Namespace, p.Name, p.Node, node)
	case !p.alive(now):
		return podGone("pod %s/%s has terminated or was deleted", p.Namespace, p.Name)
	}
	return nil
}

func podGone(format string, args ...any) error {
	return deny(codes.Unauthenticated, csr.ReasonPodGone, format, args...)
}

// Alive checks that the pod that an SVID was issued for still lives; an empty node is any node. Where pods are not
// watched it returns nil.
func (c *Cluster) Alive(ctx context.Context, namespace, account, node string, hash []byte) error {
	if c.Index == nil {
		return nil
	}
	if len(hash) == 0 {
		return podGone("the SVID is not bound to a pod; a token is needed")
	}
	if len(hash) != len(podHash{}) {
		return podGone("the SVID's pod hash is %d bytes long; expected %d", len(hash), len(podHash{}))
	}
	h := podHash(hash)
	now := time.Now()
	p, gone := c.Index.hashed(h, now)
	if gone {
		return podGone("the SVID's pod in namespace %s no longer exists", namespace)
	}
	if p == nil {
		l, err := c.lookup.listPods(ctx, namespace, node)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(l.pods, func(p *pod) bool { return p.Hash == h })
		switch {
		case i < 0 && !l.all:
			return deny(codes.Unavailable, csr.ReasonPodUnknown,
				"namespace %s has too many pods to search for the SVID's pod", namespace)
		case i < 0:
			return podGone("no pod of namespace %s on node %q matches the SVID", namespace, node)
		}
		p = l.pods[i]
	}
	if p.Namespace != namespace {
		return deny(codes.Unauthenticated, csr.ReasonPodMismatch,
			"the SVID's pod is in namespace %s, not %s", p.Namespace, namespace)
	}
	if err := p.checkLive(account, node, now); err != nil {
		return err
	}
	c.Index.recordCaller(p.Node)
	return c.checkAccount(ctx, namespace, account, "")
}

// OnNode checks that the caller is a node agent whose node runs a live pod of the namespace and account. The caller
// must come from Authenticate with a pod-bound token, never from a certificate alone.
func (c *Cluster) OnNode(ctx context.Context, caller csr.Caller, namespace, account string) error {
	if err := c.checkNodeAgent(caller, namespace+"/"+account); err != nil {
		return err
	}
	if err := satoken.CheckAccount(namespace, account); err != nil {
		return refuse(csr.ReasonNotOnNode, "%v", err)
	}
	now := time.Now()
	if err := c.checkPod(ctx, &caller, now); err != nil {
		return err
	}
	at := nodeAccount{caller.Node, namespace, account}
	if c.Index.runs(at, now) {
		return c.checkAccount(ctx, namespace, account, "")
	}
	l, err := c.lookup.listPods(ctx, namespace, caller.Node)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(l.pods, func(p *pod) bool { return p.nodeAccount() == at && p.alive(now) }) {
		return c.checkAccount(ctx, namespace, account, "")
	}
	if !l.all {
		return deny(codes.Unavailable, csr.ReasonPodUnknown, "node %s has too many pods of namespace %s", caller.Node, namespace)
	}
	return refuse(csr.ReasonNotOnNode, "node %s runs no live pod of %s/%s", caller.Node, namespace, account)
}

var _ csr.UnboundCluster = (*Cluster)(nil)

// AccountAlive checks that an SVID without a pod, such as a VM's, may be renewed. The ServiceAccount is all that ties a
// VM to the cluster, so it must still exist.
func (c *Cluster) AccountAlive(ctx context.Context, namespace, account, uid string) error {
	if !c.unbound {
		return deny(codes.Unauthenticated, csr.ReasonTokenNoPod,
			"the SVID is not bound to a pod, and cluster %s does not have allowUnboundTokens", c.name)
	}
	return c.checkAccount(ctx, namespace, account, uid)
}

// PodChoices returns the annotations by which a pod chooses the key type and the lifetime of its SVIDs. It asks the API
// server if the watch lacks the pod, because a first SVID would otherwise keep the wrong key until its renewal. name
// and node may be empty.
func (c *Cluster) PodChoices(
	ctx context.Context, namespace, name, node string, hash []byte,
) (none names.PodAnnotations, _ error) {
	if c.Index == nil || len(hash) != len(podHash{}) {
		return none, nil
	}
	if p, _ := c.Index.hashed(podHash(hash), time.Now()); p != nil {
		return p.Choices, nil
	}
	if name != "" {
		p, err := c.lookup.getPod(ctx, podName{namespace, name})
		if err != nil {
			return none, err
		}
		return p.Choices, nil
	}
	l, err := c.lookup.listPods(ctx, namespace, node)
	if i := slices.IndexFunc(l.pods, func(p *pod) bool { return p.Hash == podHash(hash) }); i >= 0 {
		return l.pods[i].Choices, nil
	}
	return none, err
}
