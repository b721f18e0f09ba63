package podauth

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
)

const (
	// taintShutdown is set by the cloud's controller while the machine is switched off.
	taintShutdown = "node.cloudprovider.kubernetes.io/shutdown"
	// maxAwaited bounds the memory of node names that have callers but no Node. Further ones rely on their pods.
	maxAwaited = 4096
)

// nodeState is what the watch keeps of a Node.
type nodeState struct {
	name     string
	shutDown bool
}

// NodeGivenUp reports whether Kubernetes has given up a node: its Node is deleted, or is not Ready and has the shutdown
// or the out-of-service taint. It is false if that is unknown. It does not block.
//
// A Node that this process has never seen may be deleted, or new, or may never have existed. It counts as deleted only
// if it has no pods, and has had no caller since the start. Kubernetes removes a deleted Node's pods in about a minute.
func (c *Cluster) NodeGivenUp(name string) bool {
	if c.pods == nil {
		return false
	}
	c.pods.mu.RLock()
	defer c.pods.mu.RUnlock()
	return c.pods.givenUp(name, time.Now())
}

// givenUp requires mu to be held.
func (w *podWatch) givenUp(name string, now time.Time) bool {
	if _, err := w.nodeWatch.Failing(); name == "" || err != nil || !isCurrent(w.nodeWatch.Lag(now)) {
		return false
	}
	if shutDown, exists := w.nodes[name]; exists {
		return shutDown
	}
	if n := w.byNode[name]; n != nil {
		return n.deleted
	}
	return !w.awaited[name] && isCurrent(w.watch.Lag(now))
}

func isCurrent(lag time.Duration, listed bool) bool { return listed && lag <= maxNodeLag }

// recordCaller records that a node is in use, in case neither watch has shown that yet.
func (w *podWatch) recordCaller(node string) {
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

// putNode requires mu to be held for writing.
func (w *podWatch) putNode(node nodeState) {
	w.nodes[node.name] = node.shutDown
	delete(w.awaited, node.name)
	if n := w.byNode[node.name]; n != nil {
		n.deleted = false
	}
}

// dropNode requires mu to be held for writing.
func (w *podWatch) dropNode(name string) {
	delete(w.nodes, name)
	delete(w.awaited, name)
	if n := w.byNode[name]; n != nil {
		n.deleted = true
	}
}

// newNodeWatch returns a watch that still needs a client.
func (w *podWatch) newNodeWatch() *kube.Watch {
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
	return nodeState{node.Name, tainted && !ready}
}
