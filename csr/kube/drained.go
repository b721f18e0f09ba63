package kube

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/lib/clock"
)

const (
	// stopTime is how long a working kubelet may take to stop a pod that was deleted by force.
	stopTime = time.Minute
	// deletedNodeMemory covers the time until the stream of a deleted node's agent times out.
	deletedNodeMemory = time.Hour
)

// nodeHistory shows whether a node was drained. Its lack of pods does not: the control plane deletes those of a deleted
// Node, although they may still run.
type nodeHistory struct {
	name      string
	deleted   time.Time // zero while the Node exists
	heartbeat time.Time // when its kubelet last reported
	// Two watches report the end of a pod, in either order. ended joins them, and lost is the time of the last
	// unconfirmed end that it no longer has.
	ended map[podHash]podEnd
	lost  time.Time
}

type podEnd struct {
	at        time.Time
	confirmed bool // by the kubelet, or not needed for a drain
}

// NodeDrained reports whether a Node is deleted, and only DaemonSets' pods were unfinished on it. It is false if that
// is unknown, and needs OnTerminated. It does not block.
func (c *Cluster) NodeDrained(name string) bool {
	if c.pods == nil {
		return false
	}
	c.pods.mu.RLock()
	defer c.pods.mu.RUnlock()
	return c.pods.drained(name)
}

// drained requires mu to be held.
func (w *podWatch) drained(name string) bool {
	h := w.historyOf(name)
	if h == nil || h.deleted.IsZero() || w.nodeWatch.Err() != nil {
		return false
	}
	if n := w.byNode[name]; n != nil && slices.ContainsFunc(n.pods, (*pod).needsDraining) {
		return false
	}
	lost := h.lost
	for _, end := range h.ended {
		if !end.confirmed {
			lost = clock.Later(lost, end.at)
		}
	}
	allStopped := lost.IsZero() || h.heartbeat.Sub(lost) > stopTime
	lag, listed := w.watch.Lag(time.Now())
	return allStopped && listed && lag <= maxNodeLag
}

// needsDraining is false for the pods that a drain leaves: static ones, and those of DaemonSets.
func (p *pod) needsDraining() bool { return p.Account != "" && p.OwnerKind != "DaemonSet" }

// historyOf returns nil for an unknown node. One that was deleted before the start is known for as long as the control
// plane has left its pods, which that of its agent shows. mu is held.
func (w *podWatch) historyOf(name string) *nodeHistory {
	if h := w.histories[name]; h != nil || w.histories == nil {
		return h
	}
	if n := w.byNode[name]; n != nil && len(n.agents) > 0 {
		return &nodeHistory{deleted: time.Now(), ended: map[podHash]podEnd{}}
	}
	return nil
}

// noteEnd records that a pod is no longer live. mu is held for writing.
func (w *podWatch) noteEnd(node string, pod podHash, confirmed bool) {
	if h := w.historyOf(node); h != nil {
		h.ended[pod] = podEnd{time.Now(), confirmed || h.ended[pod].confirmed}
		w.histories[node] = h
	}
}

// updateNodes records that Nodes exist, or were deleted at a time. If complete is set, all others are deleted.
func (w *podWatch) updateNodes(deleted time.Time, complete bool, nodes ...*nodeHistory) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.histories == nil {
		w.histories = map[string]*nodeHistory{}
	}
	if complete {
		for _, h := range w.histories {
			h.deleted = cmp.Or(h.deleted, time.Now())
		}
	}
	for _, n := range nodes {
		h := cmp.Or(w.histories[n.name], n)
		h.deleted = deleted
		h.heartbeat = n.heartbeat
		w.histories[n.name] = h
	}
}

func (w *podWatch) newNodeWatch() *kube.Watch {
	return kube.Reader[*nodeHistory]{
		Parse: func(o runtime.Object) *nodeHistory {
			node := o.(*corev1.Node)
			h := &nodeHistory{name: node.Name, ended: map[podHash]podEnd{}}
			for _, c := range node.Status.Conditions {
				if c.Type == corev1.NodeReady {
					h.heartbeat = c.LastHeartbeatTime.Time
				}
			}
			return h
		},
		Put:     func(h *nodeHistory) { w.updateNodes(time.Time{}, false, h) },
		Drop:    func(h *nodeHistory) { w.updateNodes(time.Now(), false, h) },
		Replace: func(all []*nodeHistory) { w.updateNodes(time.Time{}, true, all...) },
	}.Attach(w.shared.View().Watch(kube.Nodes, kube.Optional(&kube.Watch{
		Logger: w.logger,
		Hint:   func(err error) error { return fmt.Errorf("%w; meanwhile, rotations wait for deleted nodes", err) },
	})))
}

// pruneHistories bounds the memory of pods and deleted nodes, until ctx is canceled.
func (w *podWatch) pruneHistories(ctx context.Context) {
	for range clock.Ticks(ctx, stopTime) {
		w.mu.Lock()
		for name, h := range w.histories {
			maps.DeleteFunc(h.ended, func(_ podHash, end podEnd) bool {
				old := time.Since(end.at) > stopTime
				if old && !end.confirmed {
					h.lost = clock.Later(h.lost, end.at)
				}
				return old
			})
			if !h.deleted.IsZero() && time.Since(h.deleted) > deletedNodeMemory && w.byNode[name] == nil {
				delete(w.histories, name)
			}
		}
		w.mu.Unlock()
	}
}
