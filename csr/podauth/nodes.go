package podauth

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// This file serves node agents. It indexes the pods by node, decides whether an agent may act for a pod, and builds the
// list of its node's pods that each agent is sent.

// maxNodeLag is how long the pod watch may be broken before an outage begins. From then on, the list for a node agent
// carries an error. An agent evicts every pod that a list without an error lacks.
const maxNodeLag = 5 * time.Second

// maxLabelBytes limits the labels of a pod, which the server keeps and sends to the pod's node agent. A pod with more is
// left out of its node's list, and so gets no identity there: with only some of its labels, it would escape policies.
const maxLabelBytes = 32 << 10

// labelBytes returns the memory that labels take.
func labelBytes(labels map[string]string) (n int) {
	const entry = 64 // estimated overhead of a map entry
	for key, value := range labels {
		n += entry + len(key) + len(value)
	}
	return n
}

var _ csr.NodeCluster = (*Cluster)(nil)

// tooManyLabels reports whether a pod's labels exceed maxLabelBytes.
func (p *pod) tooManyLabels() bool { return p.LabelsDropped || labelBytes(p.Labels) > maxLabelBytes }

// nodeIndex holds the pods of one node.
type nodeIndex struct {
	pods    []*pod                   // sorted by UID
	agents  []*pod                   // the subset of pods whose service account is in nodeAgents
	list    atomic.Pointer[nodeList] // nil until it is requested after a change
	changed notify.Signal
	deleted bool // its Node was seen, and has been deleted
}

// nodeList is a node's pods as its agent gets them.
type nodeList struct {
	chanceryv1.NodePods
	epoch uint64 // the registrar's Epoch when the list was built
}

func (n *nodeIndex) find(uid string) (int, bool) {
	return slices.BinarySearchFunc(n.pods, uid, func(p *pod, uid string) int { return strings.Compare(p.UID, uid) })
}

func (n *nodeIndex) dropAgent(uid string) {
	n.agents = slices.DeleteFunc(n.agents, func(p *pod) bool { return p.UID == uid })
}

// announce drops the cached list, and wakes the streams of the node's agents.
func (n *nodeIndex) announce() {
	n.list.Store(nil)
	n.changed.Notify()
}

// putOnNode adds a pod, in place of its previous record if that is not nil. mu is held for writing.
func (w *podWatch) putOnNode(old, p *pod) {
	if old != nil && old.Node != p.Node {
		w.removeFromNode(old)
	}
	if p.Node == "" {
		return
	}
	n := w.byNode[p.Node]
	if n == nil {
		n = new(nodeIndex)
		w.byNode[p.Node] = n
	}
	n.dropAgent(p.UID)
	if w.nodeAgents[p.Namespace+"/"+p.Account] {
		n.agents = append(n.agents, p)
	}
	i, found := n.find(p.UID)
	if !found {
		n.pods = slices.Insert(n.pods, i, p)
	} else {
		old = n.pods[i]
		n.pods[i] = p
		sameDetails := (*podwatch.Pod)(old).SameDetails((*podwatch.Pod)(p))
		if old.Template == p.Template && probedAddress(old) == probedAddress(p) && sameDetails {
			return // the agent's list has nothing else that can change
		}
	}
	n.announce()
	if len(w.nodeAgents) > 0 && p.tooManyLabels() {
		limits.Logger(w.logger, p.Namespace).Warn("a pod's labels are too large, so no node agent serves it",
			"cluster", w.cluster, "pod", p.Namespace+"/"+p.Name, "limit", maxLabelBytes)
	}
}

// removeFromNode removes a pod, and its node's index if that is then empty. The caller holds mu for writing.
func (w *podWatch) removeFromNode(p *pod) {
	n := w.byNode[p.Node]
	if n == nil {
		return
	}
	if i, found := n.find(p.UID); found {
		n.dropAgent(p.UID)
		n.pods = slices.Delete(n.pods, i, i+1)
		if len(n.pods) == 0 {
			delete(w.byNode, p.Node)
		}
		n.announce()
	}
}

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
	case c.pods == nil:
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
	return refuse(csr.ReasonNotOnNode, "node %s runs no live pod of %s/%s with UID %.80q", caller.Node, namespace, account, uid)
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
	w := c.pods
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
	w.mu.RLock()
	defer w.mu.RUnlock()
	n := w.byNode[caller.Node]
	hasCallerPod := false
	if n != nil {
		_, hasCallerPod = n.find(caller.PodUID)
	}
	if !hasCallerPod {
		out.Error = cmp.Or(out.Error, "the agent's own pod is not among the pods of its node")
		return out, nil
	}
	list := n.list.Load()
	if list == nil || list.epoch != epoch {
		list = &nodeList{epoch: epoch}
		list.Node = caller.Node
		list.Pods = make([]*chanceryv1.NodePod, 0, len(n.pods))
		for _, p := range n.pods {
			if p.Account != "" && !p.tooManyLabels() { // static pods have no account
				list.Pods = append(list.Pods, &chanceryv1.NodePod{
					Uid: p.UID, Namespace: p.Namespace, Name: p.Name, ServiceAccount: p.Account, Labels: p.Labels,
					Probe: p.Probe, Ip: probedAddress(p), KeysInMemory: p.KeysInMemory,
					Registrations: c.registrationsOf(p),
				})
			}
		}
		n.list.Store(list)
	}
	if out.Error == "" {
		return &list.NodePods, n.changed.Next()
	}
	out.Pods = list.Pods
	return out, n.changed.Next()
}

// probedAddress returns the address of a pod that declares a listener for its agent to probe, and otherwise "". Other
// pods' addresses are left out, because the agent gets one more list whenever an address is assigned.
func probedAddress(p *pod) string {
	if p.Probe == "" || len(p.Addresses) == 0 {
		return ""
	}
	return p.Addresses[0].String()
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
		_, synced := c.PodsKnown()
		epoch, err := c.registrationsEpoch()
		now := conditions{synced, err == nil, epoch}
		if now == last {
			return
		}
		last = now
		c.pods.mu.RLock()
		defer c.pods.mu.RUnlock()
		for _, n := range c.pods.byNode {
			n.changed.Notify()
		}
	}))
}
