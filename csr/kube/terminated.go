package kube

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	runtime "k8s.io/apimachinery/pkg/runtime"
	schema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/kube"
)

// finishedPod is what is kept of a pod in a final phase.
type finishedPod struct {
	hash             []byte
	exited, hostPath bool
	node             string
	stopped          bool // as exited, but some containers may never have started
}

func (*finishedPod) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }
func (p *finishedPod) DeepCopyObject() runtime.Object { return new(*p) }

// OnTerminated registers a function that receives the csr.PodHash of each pod whose containers have all exited, and
// whether the pod had a hostPath volume. Call it before Run. It does nothing if pods are not watched.
//
// This takes a second watch. When a pod finishes, the watch of live pods receives only its previous state, which cannot
// be told from a forced deletion. With node agents, it also watches Nodes, for NodeDrained.
func (c *Cluster) OnTerminated(f func(pod []byte, hostPath bool)) {
	if c.client == nil {
		return
	}
	report := func(o runtime.Object) {
		p := o.(*finishedPod)
		if p.exited {
			f(p.hash, p.hostPath)
		}
		if p.stopped {
			c.pods.mu.Lock()
			defer c.pods.mu.Unlock()
			c.pods.noteEnd(p.node, podHash(p.hash), true)
		}
	}
	if len(c.agents) > 0 {
		c.pods.nodeWatch = c.pods.newNodeWatch()
		c.watches = append(c.watches, c.pods.nodeWatch)
	}
	c.watches = append(c.watches, &kube.Watch{
		Client: c.client.core, Scheme: c.client.scheme, Resource: "pods", Fields: "status.phase!=Pending,status.phase!=Running", Logger: c.log,
		Object: &corev1.Pod{}, List: func() runtime.Object { return &corev1.PodList{} },
		Trim: func(o runtime.Object) runtime.Object {
			p, ok := o.(*corev1.Pod)
			if !ok {
				return o
			}
			hostPath := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil })
			return &finishedPod{
				csr.PodHash(c.name, string(p.UID)), exited(&p.Status), hostPath, p.Spec.NodeName, stopped(&p.Status),
			}
		},
		Put: report, Drop: report,
		Replace: func(all []runtime.Object) {
			for _, o := range all {
				report(o)
			}
		},
	})
}

// exited reports whether the kubelet has seen every container exit. The phase alone does not show that: the control
// plane also marks the pods of an unreachable node as failed.
func exited(s *corev1.PodStatus) bool {
	unfinished := func(c corev1.ContainerStatus) bool { return c.State.Terminated == nil }
	return stopped(s) && len(s.ContainerStatuses) > 0 && !slices.ContainsFunc(s.ContainerStatuses, unfinished)
}

// stopped reports whether a pod is in a final phase, and the kubelet last saw none of its containers run.
func stopped(s *corev1.PodStatus) bool {
	running := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	all := slices.Concat(s.ContainerStatuses, s.InitContainerStatuses, s.EphemeralContainerStatuses)
	return (s.Phase == corev1.PodSucceeded || s.Phase == corev1.PodFailed) && !slices.ContainsFunc(all, running)
}
