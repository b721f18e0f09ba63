package podwatch

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
)

// kubelet writes the status of a running pod with a native sidecar. Its times are Unix seconds.
type kubelet struct {
	*testing.T
	pod   *corev1.Pod
	proxy *corev1.ContainerStatus
	now   int64
}

func newKubelet(t *testing.T) *kubelet {
	k := &kubelet{T: t, pod: replica("a"), now: 100_000}
	k.pod.Spec.RestartPolicy = corev1.RestartPolicyAlways
	k.pod.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: dataplane.ProxyContainer, State: k.running()}}
	k.pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: k.running()}}
	k.pod.Status.Conditions = append(k.pod.Status.Conditions, corev1.PodCondition{})
	k.proxy = &k.pod.Status.InitContainerStatuses[0]
	k.sandbox(corev1.ConditionTrue)
	return k
}

func (k *kubelet) running() corev1.ContainerState {
	return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(k.now, 0)}}
}

func (k *kubelet) sandbox(ready corev1.ConditionStatus) {
	k.pod.Status.Conditions[len(k.pod.Status.Conditions)-1] = corev1.PodCondition{
		Type: corev1.PodReadyToStartContainers, Status: ready, LastTransitionTime: metav1.Unix(k.now, 0),
	}
}

func (k *kubelet) exit(code int32, reason string) {
	k.proxy.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
		ExitCode: code, Reason: reason, StartedAt: k.proxy.State.Running.StartedAt, FinishedAt: metav1.Unix(k.now, 0),
	}}
}

func (k *kubelet) enter(state corev1.ContainerState) {
	if k.proxy.State.Terminated != nil {
		k.proxy.LastTerminationState = k.proxy.State
	}
	k.proxy.State = state
}

func (k *kubelet) wait(reason string) {
	k.enter(corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}})
}

func (k *kubelet) restart() {
	k.enter(k.running())
	k.proxy.RestartCount++
}

// stays lets some seconds pass, and checks whether the pod has a crash throughout. It returns the crash's text.
func (k *kubelet) stays(seconds int64, want bool) (described string) {
	k.Helper()
	p := recorded(k.T, k.pod)
	for end := k.now + seconds; k.now < end; k.now++ {
		c := p.CrashAt(time.Unix(k.now, 0))
		if (c != nil) != want {
			k.Fatalf("%d s before the end, the crash is %v; the status is %v", end-k.now, c, k.proxy)
		} else if want {
			described = c.String()
		}
	}
	return described
}

// crash takes the proxy from an exit through a back-off to its restart.
func (k *kubelet) crash(backOff int64, want bool) {
	k.Helper()
	k.exit(137, "OOMKilled")
	k.stays(1, want)
	k.wait("CrashLoopBackOff")
	k.stays(backOff, want)
	k.restart()
}

func (k *kubelet) reboot(code int32, reason string) {
	k.Helper()
	k.exit(code, reason)
	k.sandbox(corev1.ConditionFalse)
	k.stays(300, false)
	k.sandbox(corev1.ConditionTrue)
	k.stays(90, false) // other init containers may come first
	k.restart()
}

// loop returns a pod whose proxy has just restarted for the third time.
func loop(t *testing.T, container string) *kubelet {
	k := newKubelet(t)
	k.proxy.Name = container
	k.stays(5000, false)
	for _, backOff := range []int64{0, 10, 20} {
		k.crash(backOff, backOff == 20)
		k.stays(3, backOff == 20)
	}
	return k
}

func TestACrashLoopCountsUntilTheProxyStaysUp(t *testing.T) {
	for container, remedy := range sidecars {
		k := loop(t, container)
		for _, run := range []int64{1, 500, 2} {
			k.stays(run, true)
			k.crash(300, true)
		}
		got := k.stays(minRecovery, true)
		if !strings.HasPrefix(got, "container "+container+" exited with 137 (OOMKilled)") || !strings.HasSuffix(got, remedy) {
			t.Errorf("the crash is %q", got)
		}
		k.stays(5000, false)
		k.crash(0, false) // a single one after the recovery
		k.stays(100, false)
	}
}

func TestASlowLoopCountsBetweenItsCrashes(t *testing.T) {
	k := newKubelet(t)
	for i := range 6 {
		k.stays(1200, i > 2)
		k.crash(0, i >= 2)
	}
	k.stays(2400, true)
	k.stays(1, false)
}

func TestALoopFromAPodsStartCountsAfterAMinute(t *testing.T) {
	k := newKubelet(t)
	k.pod.Status.ContainerStatuses = append(k.pod.Status.ContainerStatuses, *k.proxy) // not a native sidecar
	k.pod.Status.InitContainerStatuses = nil
	k.proxy = &k.pod.Status.ContainerStatuses[1]
	for _, backOff := range []int64{0, 10, 20, 40, 80, 160} {
		k.stays(2, backOff > 80)
		k.crash(backOff, backOff >= 80)
	}
}

func TestAProxyThatStaysDownCounts(t *testing.T) {
	for _, reason := range []string{"ImagePullBackOff", "CreateContainerError", ""} {
		k := newKubelet(t)
		k.stays(100, false)
		if k.exit(1, "Error"); reason != "" {
			k.wait(reason)
		}
		k.stays(settleTime, false)
		if got := k.stays(1000, true); !strings.Contains(got, reason) || strings.Contains(got, "memory") {
			t.Errorf("the crash is %q", got)
		}
		k.restart()
		k.stays(1, false)
	}
}

func TestOrdinaryRestartsAreNoCrash(t *testing.T) {
	k := newKubelet(t)
	for range 4 {
		k.stays(200, false)
		k.reboot(255, "Unknown")
		k.stays(200, false)
		k.reboot(0, "Completed")
	}
	k.stays(5000, false)
	k.crash(0, false) // one crash, with the count that the reboots have left
	k.stays(200, false)
	k.reboot(143, "Error")

	k.exit(255, "Unknown")
	k.sandbox(corev1.ConditionTrue)
	k.restart()
	for _, backOff := range []int64{0, 10, 20} { // the node's agent is not up yet
		k.crash(backOff, false)
	}
	k.stays(1000, false)

	k.reboot(255, "Unknown") // the proxy starts late, because the init container has waited for the agent
	k.pod.Status.InitContainerStatuses = append(k.pod.Status.InitContainerStatuses, corev1.ContainerStatus{
		Name:  dataplane.InitContainer,
		State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{FinishedAt: metav1.Unix(k.now, 0)}},
	})
	k.proxy = &k.pod.Status.InitContainerStatuses[0]
	k.stays(100, false)
	k.crash(0, false)
	k.stays(100, false)
}

func TestAPodThatEndsHasNoCrash(t *testing.T) {
	for name, c := range map[string]struct {
		policy  corev1.RestartPolicy
		code    int32
		deleted bool
		want    bool
	}{
		"a completed Job":             {corev1.RestartPolicyOnFailure, 0, false, false},
		"a failed Job":                {corev1.RestartPolicyNever, 1, false, false},
		"a terminating pod":           {corev1.RestartPolicyAlways, 0, true, false},
		"a Job that will try again":   {corev1.RestartPolicyOnFailure, 1, false, true},
		"a server that failed probes": {corev1.RestartPolicyAlways, 0, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			k := loop(t, dataplane.ProxyContainer)
			k.pod.Spec.RestartPolicy = c.policy
			k.pod.Status.ContainerStatuses[0].State = corev1.ContainerState{
				Terminated: &corev1.ContainerStateTerminated{ExitCode: c.code},
			}
			if c.deleted {
				k.pod.DeletionTimestamp = new(metav1.Unix(k.now, 0))
			}
			k.exit(143, "Error")
			k.stays(1000, c.want)
		})
	}
}

func TestOtherContainersCrashesCostNothing(t *testing.T) {
	k := loop(t, dataplane.ProxyContainer)
	k.proxy.Name = "log-shipper"
	data, err := k.pod.Marshal()
	if p := recorded(t, k.pod); err != nil || p.Wait != nil || needsWhole(data) {
		t.Errorf("the record has %+v, or the pod is decoded in full (%v)", p.Wait, err)
	}
}
