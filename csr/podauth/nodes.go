package podauth

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// This file indexes the pods by node, and builds the list of its node's pods that each agent is sent.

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
func (w *PodIndex) putOnNode(old, p *pod) {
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
		sameStatus := probedAddress(old) == probedAddress(p) && proto.Equal(signalOf(old), signalOf(p))
		if old.Template == p.Template && sameStatus && sameDetails {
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
func (w *PodIndex) removeFromNode(p *pod) {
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

// listOf returns the pods of a node as its agent gets them, and a channel that is closed when they change. Both are nil
// unless the node has the agent's own pod. The list is built again when the pods or the registrar's epoch have changed.
func (w *PodIndex) listOf(
	node, agentUID string, epoch uint64, registrationsOf func(*pod) []*chanceryv1.PodRegistration,
) (*chanceryv1.NodePods, <-chan struct{}) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	n := w.byNode[node]
	if n == nil {
		return nil, nil
	}
	if _, found := n.find(agentUID); !found {
		return nil, nil
	}
	list := n.list.Load()
	if list == nil || list.epoch != epoch {
		list = &nodeList{epoch: epoch}
		list.Node = node
		list.Pods = make([]*chanceryv1.NodePod, 0, len(n.pods))
		for _, p := range n.pods {
			if p.Account != "" && !p.tooManyLabels() { // static pods have no account
				list.Pods = append(list.Pods, &chanceryv1.NodePod{
					Uid: p.UID, Namespace: p.Namespace, Name: p.Name, ServiceAccount: p.Account, Labels: p.Labels,
					Probe: p.Probe, Ip: probedAddress(p), KeysInMemory: p.KeysInMemory,
					Registrations: registrationsOf(p), Signal: signalOf(p),
				})
			}
		}
		n.list.Store(list)
	}
	return &list.NodePods, n.changed.Next()
}

// notifyNodes wakes the streams of all node agents.
func (w *PodIndex) notifyNodes() {
	w.mu.RLock()
	defer w.mu.RUnlock()
	for _, n := range w.byNode {
		n.changed.Notify()
	}
}

// agentsOn returns the node agents of a node that run as one of the service accounts, which are NAMESPACE/NAME.
func (w *PodIndex) agentsOn(node string, accounts []string) (all []podName) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	if n := w.byNode[node]; n != nil {
		for _, p := range n.agents {
			if slices.Contains(accounts, p.Namespace+"/"+p.Account) {
				all = append(all, podName{p.Namespace, p.Name})
			}
		}
	}
	return all
}

// probedAddress returns the address of a pod that declares a listener for its agent to probe, and otherwise "". Other
// pods' addresses are left out, because the agent gets one more list whenever an address is assigned.
func probedAddress(p *pod) string {
	if p.Probe == "" || len(p.Addresses) == 0 {
		return ""
	}
	return p.Addresses[0].String()
}

// signalOf returns the signal that a pod asks for, or nil.
func signalOf(p *pod) *chanceryv1.PodSignal {
	profile := (*podwatch.Pod)(p).Reload()
	if profile == nil || profile.Target.Signal == "" {
		return nil
	}
	t := profile.Target
	_, deleted := (*podwatch.Pod)(p).Deletion()
	return &chanceryv1.PodSignal{
		Name: t.Signal, Container: t.Container, ContainerId: t.ID, Volumes: t.Volumes,
		Ready: !profile.ReadySince.IsZero() && !deleted,
	}
}
