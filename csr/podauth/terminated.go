package podauth

import (
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	runtime "k8s.io/apimachinery/pkg/runtime"
	schema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube"
)

// finishedPod is what is kept of a pod in a final phase.
type finishedPod struct {
	hash             []byte // its csr.PodHash
	exited, hostPath bool
}

func (*finishedPod) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }
func (p *finishedPod) DeepCopyObject() runtime.Object { return new(*p) }

// newTerminatedWatch returns a watch that calls f as Cluster.OnTerminated describes.
//
// The watch of live pods cannot do that. When a pod finishes, it receives only the pod's previous state, which cannot
// be told from a forced deletion.
func newTerminatedWatch(cluster string, client *Client, log *slog.Logger, f func([]byte, bool)) *kube.Watch {
	report := func(o runtime.Object) {
		if p := o.(*finishedPod); p.exited {
			f(p.hash, p.hostPath)
		}
	}
	return &kube.Watch{
		Client: client.core, Scheme: client.scheme, Resource: "pods",
		Fields: "status.phase!=Pending,status.phase!=Running", Logger: log,
		Object: &corev1.Pod{}, List: func() runtime.Object { return &corev1.PodList{} },
		Trim: func(o runtime.Object) runtime.Object {
			p, ok := o.(*corev1.Pod)
			if !ok {
				return o
			}
			hostPath := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil })
			return &finishedPod{csr.PodHash(cluster, string(p.UID)), exited(&p.Status), hostPath}
		},
		Put: report, Drop: report,
		Replace: func(all []runtime.Object) {
			for _, o := range all {
				report(o)
			}
		},
	}
}

// exited reports whether the kubelet has seen every container exit. The phase alone does not show that: the control
// plane also marks the pods of an unreachable node as failed.
func exited(s *corev1.PodStatus) bool {
	running := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	unfinished := func(c corev1.ContainerStatus) bool { return c.State.Terminated == nil }
	finished := s.Phase == corev1.PodSucceeded || s.Phase == corev1.PodFailed
	allExited := len(s.ContainerStatuses) > 0 && !slices.ContainsFunc(s.ContainerStatuses, unfinished)
	others := slices.Concat(s.InitContainerStatuses, s.EphemeralContainerStatuses)
	return finished && allExited && !slices.ContainsFunc(others, running)
}
