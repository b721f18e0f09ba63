package podauth

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// maxListed bounds the pods of one namespace on one node that we ask for; the kubelet's default is 110 in all.
const maxListed = 1000

// podList is the API server's answer to a list of pods.
type podList struct {
	pods []*pod
	all  bool // false if the list was cut off at maxListed
}

// checkPod checks that the pod of a token lives, and fills in its node.
func (c *Cluster) checkPod(ctx context.Context, caller *csr.Caller, now time.Time) error {
	if caller.PodUID == "" {
		if c.unbound {
			return nil
		}
		return deny(codes.Unauthenticated, csr.ReasonTokenNoPod, "the token is not bound to a pod")
	}
	if c.pods == nil {
		return nil
	}
	name := podName{caller.Namespace, caller.PodName}
	p, gone := c.pods.named(name, caller.PodUID, now)
	if gone {
		return podGone("pod %s/%s with the token's UID no longer exists", name.namespace, name.name)
	}
	if p == nil || p.Node == "" { // not seen, or seen before it had a node
		var err error
		if p, err = c.getPod(ctx, name); err != nil {
			return err
		}
	}
	if p.UID != caller.PodUID {
		return podGone("pod %s/%s has a different UID than the token", name.namespace, name.name)
	}
	if err := p.check(caller.ServiceAccount, caller.Node, now); err != nil {
		return err
	}
	caller.Node = p.Node
	c.pods.recordCaller(p.Node)
	return nil
}

// check returns a denial unless the pod is live, and has the given service account and node. An empty node is any node.
func (p *pod) check(account, node string, now time.Time) error {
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

// getPod asks the API server for a pod. Callers that ask for the same one share the answer.
func (c *Cluster) getPod(ctx context.Context, n podName) (*pod, error) {
	p, err := c.gets.shared(ctx, n.namespace+"/"+n.name, func(ctx context.Context) (*pod, error) {
		o, err := c.client.getPod(ctx, n.namespace, n.name)
		if err != nil {
			return nil, err
		}
		return c.pods.podOf(o), nil
	})
	switch {
	case apierrors.IsNotFound(err):
		return nil, podGone("pod %s/%s not found", n.namespace, n.name)
	case err != nil:
		return nil, deny(codes.Unavailable, csr.ReasonPodUnknown,
			"the pod watch cannot confirm pod %s/%s, and looking it up failed: %v", n.namespace, n.name, err)
	}
	return p, nil
}

// listPods asks the API server for a namespace's pods on a node.
func (c *Cluster) listPods(ctx context.Context, namespace, node string) (podList, error) {
	l, err := c.lists.shared(ctx, namespace+"/"+node, func(ctx context.Context) (podList, error) {
		o := metav1.ListOptions{FieldSelector: podwatch.Live, Limit: maxListed}
		if node != "" {
			o.FieldSelector += ",spec.nodeName=" + node
		}
		l, err := c.client.listPods(ctx, namespace, o)
		if err != nil {
			return podList{}, err
		}
		return c.podsOf(l), nil
	})
	if err != nil {
		return podList{}, deny(codes.Unavailable, csr.ReasonPodUnknown,
			"the pod watch cannot confirm such a pod, and listing the pods of namespace %s on node %q failed: %v",
			namespace, node, err)
	}
	return l, nil
}

func (c *Cluster) podsOf(l *corev1.PodList) podList {
	out := podList{all: l.Continue == ""}
	for i := range l.Items {
		out.pods = append(out.pods, c.pods.podOf(&l.Items[i]))
	}
	return out
}

// Alive checks that the pod that an SVID was issued for still lives; an empty node is any node. Where pods are not
// watched it returns nil.
func (c *Cluster) Alive(ctx context.Context, namespace, account, node string, hash []byte) error {
	if c.pods == nil {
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
	p, gone := c.pods.hashed(h, now)
	if gone {
		return podGone("the SVID's pod in namespace %s no longer exists", namespace)
	}
	if p == nil {
		l, err := c.listPods(ctx, namespace, node)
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
	if err := p.check(account, node, now); err != nil {
		return err
	}
	c.pods.recordCaller(p.Node)
	return c.accounts.check(ctx, namespace, account, "")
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
	if c.pods.runs(at, now) {
		return c.accounts.check(ctx, namespace, account, "")
	}
	l, err := c.listPods(ctx, namespace, caller.Node)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(l.pods, func(p *pod) bool { return p.nodeAccount() == at && p.alive(now) }) {
		return c.accounts.check(ctx, namespace, account, "")
	}
	if !l.all {
		return deny(codes.Unavailable, csr.ReasonPodUnknown, "node %s has too many pods of namespace %s", caller.Node, namespace)
	}
	return refuse(csr.ReasonNotOnNode, "node %s runs no live pod of %s/%s", caller.Node, namespace, account)
}
