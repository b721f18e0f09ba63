package podwatch

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/volumes"
)

// Wait describes a scheduled pod that may be waiting for Chancery: none of its own containers has started, or its proxy
// has crashed.
type Wait struct {
	Since int64 // in Unix seconds
	// Proxy is the reason why the injected proxy holds the pod back. If it is empty, the pod's status does not show
	// what it waits for: an image or another volume looks the same. It then waits for Chancery only if the driver has
	// not mounted all of its Volumes.
	Proxy   string
	Volumes int // how many of the driver's volumes the pod mounts
	// Crash is set, in place of Since and Proxy, for a pod that does not wait for its first start. See Pod.CrashAt.
	Crash *Crash
}

// maxReason bounds a reason in a container's status.
const maxReason = 64

// waitOf describes what a pod may be waiting for. It returns nil for a pod that cannot be waiting for Chancery.
func waitOf(o *corev1.Pod) *Wait {
	if w := waitToStart(o); w != nil {
		return w
	}
	if c := crashOf(o); c != nil {
		return &Wait{Volumes: volumes.UseOf(&o.Spec).Mounted, Crash: c}
	}
	return nil
}

// waitToStart is waitOf for a pod that mounts a volume of the driver, and none of whose own containers has started.
func waitToStart(o *corev1.Pod) *Wait {
	if o.Status.Phase != corev1.PodPending || o.Spec.NodeName == "" {
		return nil
	}
	w := Wait{Since: scheduledAt(o), Volumes: volumes.UseOf(&o.Spec).Mounted}
	if w.Volumes == 0 {
		return nil
	}
	// The kubelet creates no sandbox, and touches no container, before it has mounted all volumes.
	mounted := slices.ContainsFunc(o.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue
	})
	for _, c := range slices.Concat(o.Status.InitContainerStatuses, o.Status.ContainerStatuses) {
		mounted = mounted || !isUntouched(c)
		switch {
		case dataplane.IsInjectedContainer(c.Name):
			w.Proxy = cmp.Or(w.Proxy, faultOf(c))
			if c.State.Running != nil && c.RestartCount == 0 { // the time until now may have gone to pulling images
				w.Since = max(w.Since, c.State.Running.StartedAt.Unix())
			}
		case c.State.Waiting == nil || c.RestartCount > 0: // one of the pod's own containers has started
			return nil
		case strings.Contains(c.State.Waiting.Message, `"`+volumes.Barrier+`"`):
			w.Proxy = cmp.Or(w.Proxy, "it is not ready")
		}
	}
	if mounted && w.Proxy == "" {
		return nil
	}
	return &w
}

// scheduledAt returns when a pod was scheduled, or else created, in Unix seconds.
func scheduledAt(o *corev1.Pod) int64 {
	at := o.CreationTimestamp.Unix()
	for _, c := range o.Status.Conditions {
		if c.Type == corev1.PodScheduled {
			at = max(at, c.LastTransitionTime.Unix())
		}
	}
	return at
}

// isUntouched reports whether the kubelet has reported no attempt to start a container.
func isUntouched(c corev1.ContainerStatus) bool {
	w := c.State.Waiting
	return w != nil && c.RestartCount == 0 && (w.Reason == "ContainerCreating" || w.Reason == "PodInitializing")
}

// faultOf returns why an injected container holds back the next, or "".
func faultOf(c corev1.ContainerStatus) string {
	started := c.Started != nil && *c.Started
	switch s := c.State; {
	case isUntouched(c):
	case s.Waiting != nil:
		return fmt.Sprintf("container %s is in %s", c.Name, text.Clip(s.Waiting.Reason, maxReason))
	case s.Terminated != nil && s.Terminated.ExitCode != 0:
		return fmt.Sprintf("container %s has exited with %d", c.Name, s.Terminated.ExitCode)
	case s.Running == nil:
	case c.Name == dataplane.DrainContainer && !started: // its startup probe waits for the proxy
		return "it is not ready"
	case c.Name == dataplane.InitContainer || !started:
		return fmt.Sprintf("container %s is still starting", c.Name)
	}
	return ""
}
