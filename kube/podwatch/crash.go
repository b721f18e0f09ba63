package podwatch

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file recognizes a proxy that keeps crashing. It uses only the pod's current status, so that all replicas agree
// and a server's restart changes nothing. That status has a container's count of restarts, which a node's reboot also
// raises, and the times of only its last run.

// These are in seconds.
const (
	// settleTime is how long a proxy may fail after the creation of its sandbox, and stay down after one exit.
	settleTime = 60
	// maxLoopRun is the longest run that can be part of a loop.
	maxLoopRun = 60 * 60
	// minRecovery is how long a proxy must stay up to end a loop. The kubelet resets its back-off after the same time.
	minRecovery = 10 * 60
)

// minLoopRestarts is how many restarts must precede a run whose exit shows a loop.
const minLoopRestarts = 2

// sidecars has the containers whose crashes count, and for each the remedy for OOMKilled.
var sidecars = map[string]string{
	dataplane.ProxyContainer: "raise its memory limit with the annotation chancery.dev/proxy-memory-limit",
	dataplane.DrainContainer: "check that no admission webhook lowers its memory limit",
	"istio-proxy":            "raise its memory limit with the annotation sidecar.istio.io/proxyMemoryLimit",
	"linkerd-proxy":          "raise its memory limit with the annotation config.linkerd.io/proxy-memory-limit",
	"chancery-agent":         "raise its resources.limits.memory",
}

// Crash describes a proxy or a sidecar agent that keeps exiting, or that has exited and does not start again.
type Crash struct {
	Container string
	Reason    string // of its last exit, such as OOMKilled
	ExitCode  int32
	Restarts  int32
	Blocked   string // why the kubelet cannot start it again, other than its back-off
	// At is the time of the last exit. The crash counts from From until Until, or without end if that is 0. All are in
	// Unix seconds.
	At, From, Until int64
}

// CrashAt returns the pod's crash if it counts at a time, or nil.
func (p *Pod) CrashAt(now time.Time) *Crash {
	if p.Wait == nil || p.Wait.Crash == nil {
		return nil
	}
	c := p.Wait.Crash
	if now.Unix() < c.From || (c.Until != 0 && now.Unix() >= c.Until) {
		return nil
	}
	return c
}

// String describes the crash, with its remedy if the reason shows one.
func (c *Crash) String() string {
	s := fmt.Sprintf("container %s exited with %d (%s) at %s, and has had %s", c.Container, c.ExitCode, c.Reason,
		text.Time(time.Unix(c.At, 0)), text.Count(int(c.Restarts), "restart"))
	if c.Blocked != "" {
		s += "; it is in " + c.Blocked
	}
	if c.Until != 0 {
		s += "; it runs now, and counts as recovered at " + text.Time(time.Unix(c.Until, 0))
	}
	if c.Reason == "OOMKilled" {
		s += "; " + sidecars[c.Container]
	}
	return s
}

// crashOf returns the crash of one of a pod's sidecars, or nil.
func crashOf(o *corev1.Pod) *Crash {
	if o.DeletionTimestamp != nil {
		return nil
	}
	for _, all := range [...][]corev1.ContainerStatus{o.Status.InitContainerStatuses, o.Status.ContainerStatuses} {
		for i := range all {
			if sidecars[all[i].Name] == "" {
				continue
			}
			sandbox, exists := sandboxSince(o)
			if c := crashIn(&all[i], max(sandbox, capturedAt(o))); c != nil && exists && !hasFinished(o) {
				return c
			}
		}
	}
	return nil
}

// crashIn judges one container. sandbox is when the pod's sandbox became ready for it.
func crashIn(s *corev1.ContainerStatus, sandbox int64) *Crash {
	last := s.State.Terminated
	if last == nil {
		last = s.LastTerminationState.Terminated
	}
	if last == nil {
		return nil
	}
	began := last.StartedAt.Unix()
	ended := last.FinishedAt.Unix()
	if began <= 0 { // it could not be started
		began = ended
	}
	c := &Crash{
		Container: Intern(s.Name), Reason: Intern(text.Clip(last.Reason, maxReason)), ExitCode: last.ExitCode,
		Restarts: s.RestartCount, At: ended,
	}
	if w := s.State.Waiting; w != nil && !isPassing(w.Reason) {
		c.Blocked = Intern(text.Clip(w.Reason, maxReason))
	}
	restartsBefore := s.RestartCount // the kubelet counts a restart when it has created the next container
	if s.State.Running != nil {
		restartsBefore--
	}
	// A run that a reboot has ended began before the present sandbox, and the runtime does not know why it ended.
	byNode := last.Reason == "Unknown" || last.Reason == "ContainerStatusUnknown"
	loops := restartsBefore >= minLoopRestarts && began >= sandbox+settleTime && ended-began < maxLoopRun && !byNode
	switch {
	case loops && s.State.Running != nil: // a slow loop must not pass for a recovery
		c.Until = s.State.Running.StartedAt.Unix() + max(minRecovery, 2*(ended-began))
	case loops:
	case c.Blocked != "" || (s.State.Terminated != nil && last.ExitCode != 0 && ended > sandbox && !byNode):
		c.From = max(sandbox, ended) + settleTime
	default:
		return nil
	}
	return c
}

// isPassing reports whether a container that waits for a reason will be started without anybody's help.
func isPassing(reason string) bool {
	return reason == "CrashLoopBackOff" || reason == "ContainerCreating" || reason == "PodInitializing"
}

// sandboxSince returns when a pod's sandbox was created, in Unix seconds. exists is false while it has none, as after
// a reboot.
func sandboxSince(o *corev1.Pod) (since int64, exists bool) {
	for _, c := range o.Status.Conditions {
		if c.Type == corev1.PodReadyToStartContainers {
			return c.LastTransitionTime.Unix(), c.Status == corev1.ConditionTrue
		}
	}
	return scheduledAt(o), true
}

// capturedAt returns when the injected init container last finished, in Unix seconds, or 0. It may have waited long for
// the agent.
func capturedAt(o *corev1.Pod) int64 {
	for _, c := range o.Status.InitContainerStatuses {
		if c.Name == dataplane.InitContainer && c.State.Terminated != nil {
			return c.State.Terminated.FinishedAt.Unix()
		}
	}
	return 0
}

// hasFinished reports whether all of a pod's own containers have exited for good, so that its sidecars may too.
func hasFinished(o *corev1.Pod) bool {
	policy := o.Spec.RestartPolicy
	if policy != corev1.RestartPolicyNever && policy != corev1.RestartPolicyOnFailure {
		return false
	}
	return !slices.ContainsFunc(o.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		exit := c.State.Terminated
		return sidecars[c.Name] == "" && (exit == nil || (exit.ExitCode != 0 && policy != corev1.RestartPolicyNever))
	})
}

var errExited = errors.New("a sidecar has exited")

// hasExitedSidecar reports whether an encoded pod status shows an exit of one of the sidecars.
func hasExitedSidecar(status []byte) bool {
	// These are the numbers of the protobuf fields.
	const containers, initContainers, name, state, lastState, terminated = 8, 10, 1, 2, 3, 3
	return errors.Is(eachField(status, func(n protowire.Number, field []byte) error {
		if n != containers && n != initContainers {
			return nil
		}
		c := kube.Field(field, n)
		exited := func(in protowire.Number) bool { return len(kube.Field(kube.Field(c, in), terminated)) > 0 }
		if sidecars[string(kube.Field(c, name))] != "" && (exited(state) || exited(lastState)) {
			return errExited
		}
		return nil
	}), errExited)
}
