package podauth

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// This file watches Nodes, to tell rotations which nodes they need not wait for. Kubernetes has "given up" a node if
// its Node is deleted, or is marked as shut down.

const (
	// taintShutdown is set by the cloud's controller while the machine is switched off.
	taintShutdown = "node.cloudprovider.kubernetes.io/shutdown"
	// maxAwaited bounds the memory of node names that have callers but no Node. Further ones rely on their pods.
	maxAwaited = 4096
)

// nodeState is what the watch keeps of a Node.
type nodeState struct {
	name     string
	key      uint32 // a hash of its UID, which tells it from a later Node of the same name
	shutDown bool   // it is not Ready, and has the shutdown or the out-of-service taint
}

// NodeKey returns a hash of the UID of the Node with a name, or 0 if none is known. It does not block.
func (w *PodIndex) NodeKey(name string) uint32 {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.nodes[name].key
}

// GoneWithNode reports whether both the Node and the pod in which a consumer was last seen are gone. A later Node of
// the same name does not count as that Node. The pod must have finished or been deleted. The result is false if either
// is unknown. It does not block.
func (w *PodIndex) GoneWithNode(at evidence.Placement) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	now := time.Now()
	if w.nodes[at.Node].key == at.NodeKey || !w.knowsNodes(now) || !isCurrent(w.watch.Lag(now)) {
		return false
	}
	namespace, name, _ := strings.Cut(at.PodName, "/")
	survives := func(p *pod) bool {
		return p.Running && (evidence.PodKey(p.Hash[:]) == at.PodKey || (p.Namespace == namespace && p.Name == name))
	}
	n := w.byNode[at.Node]
	return n == nil || !slices.ContainsFunc(n.pods, survives)
}

// NodeGivenUp reports whether Kubernetes has given up a node: its Node is deleted, or is not Ready and has the shutdown
// or the out-of-service taint. It is false if that is unknown. It does not block.
//
// A Node that this process has never seen may be deleted, or new, or may never have existed. It counts as deleted only
// if it has no pods, and has had no caller since the start. Kubernetes removes a deleted Node's pods in about a minute.
func (w *PodIndex) NodeGivenUp(name string) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.givenUp(name, time.Now())
}

// givenUp implements NodeGivenUp. The caller holds mu.
func (w *PodIndex) givenUp(name string, now time.Time) bool {
	if name == "" || !w.knowsNodes(now) {
		return false
	}
	if node, exists := w.nodes[name]; exists {
		return node.shutDown
	}
	if n := w.byNode[name]; n != nil {
		return n.deleted
	}
	return !w.awaited[name] && isCurrent(w.watch.Lag(now))
}

// knowsNodes reports whether the watch of Nodes works and is up to date.
func (w *PodIndex) knowsNodes(now time.Time) bool {
	_, err := w.nodeWatch.Failing()
	return err == nil && isCurrent(w.nodeWatch.Lag(now))
}

// isCurrent takes the results of a watch's Lag, and reports whether that watch is up to date.
func isCurrent(lag time.Duration, listed bool) bool { return listed && lag <= maxNodeLag }

// recordCaller records that a node is in use, in case neither watch has shown that yet.
func (w *PodIndex) recordCaller(node string) {
	w.mu.RLock()
	_, exists := w.nodes[node]
	n := w.byNode[node]
	seen := exists || (n != nil && n.deleted)
	isNew := !seen && !w.awaited[node] && len(w.awaited) < maxAwaited
	w.mu.RUnlock()
	if isNew {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.awaited[node] = true
	}
}

// putNode records that a Node exists. The caller holds mu for writing.
func (w *PodIndex) putNode(node nodeState) {
	w.nodes[node.name] = node
	delete(w.awaited, node.name)
	if n := w.byNode[node.name]; n != nil {
		n.deleted = false
	}
}

// dropNode records that a Node was deleted. The caller holds mu for writing.
func (w *PodIndex) dropNode(name string) {
	delete(w.nodes, name)
	delete(w.awaited, name)
	if n := w.byNode[name]; n != nil {
		n.deleted = true
	}
}

// newNodeWatch returns a watch that still needs a client.
func (w *PodIndex) newNodeWatch() *kube.Watch {
	return kube.Reader[nodeState]{
		Parse: func(o runtime.Object) nodeState { return stateOf(o.(*corev1.Node)) },
		Put: func(n nodeState) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.putNode(n)
		},
		Drop: func(n nodeState) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.dropNode(n.name)
		},
		Replace: func(all []nodeState) {
			w.mu.Lock()
			defer w.mu.Unlock()
			for name := range w.nodes {
				w.dropNode(name)
			}
			for _, n := range all {
				w.putNode(n)
			}
		},
	}.Attach(kube.Optional(&kube.Watch{
		Logger: w.logger,
		Hint: func(err error) error {
			return fmt.Errorf("%w; meanwhile, rotations wait for nodes that are deleted or shut down", err)
		},
	}))
}

func stateOf(node *corev1.Node) nodeState {
	ready := slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
	tainted := slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool {
		return t.Key == taintShutdown || t.Key == corev1.TaintNodeOutOfService
	})
	sum := sha256.Sum256([]byte(node.UID)) // it is stored, so the hash must not change
	return nodeState{node.Name, binary.BigEndian.Uint32(sum[:]), tainted && !ready}
}
