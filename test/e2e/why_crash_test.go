package e2e

import (
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// testCrashingProxy writes the statuses that a kubelet would for Istio's sidecar.
func (s *whySite) testCrashingProxy(t *testing.T) {
	pod, name := s.pod(t, "crashes")
	if _, err := (Ask{Token: s.token(t, pod)}).Certificate(t.Context(), s.Dial(t)); err != nil {
		t.Fatal(err)
	}
	ago := func(d time.Duration) string { return time.Now().Add(-d).UTC().Format(time.RFC3339) }
	report := func(exited time.Duration, state string) {
		patch := fmt.Appendf(nil, `{"status": {
			"conditions": [{"type": "PodReadyToStartContainers", "status": "True", "lastTransitionTime": %q}],
			"containerStatuses": [{"name": "istio-proxy", "restartCount": 5, "state": %s, "lastState": {"terminated":
				{"exitCode": 137, "reason": "OOMKilled", "startedAt": %q, "finishedAt": %q}}}]}}`,
			ago(24*time.Hour), state, ago(exited+time.Second), ago(exited))
		_, err := s.kube.Client.CoreV1().Pods(s.ns).Patch(t.Context(), pod.Name, types.MergePatchType, patch,
			metav1.PatchOptions{}, "status")
		if err != nil {
			t.Fatal(err)
		}
	}
	runningFor := func(d time.Duration) string { return fmt.Sprintf(`{"running": {"startedAt": %q}}`, ago(d)) }

	report(time.Second, `{"waiting": {"reason": "CrashLoopBackOff"}}`)
	s.why(t, name, 1, "there is a problem: it cannot keep a proxy running", "(OOMKilled)", "sidecar.istio.io/proxyMemoryLimit")
	s.awaitOutput(t, "status", "proxy.crashing", true)
	s.awaitOutput(t, "doctor", "proxy.crashing", true)
	Eventually(t, waitTimeout, "the gauge has the finding", func() error {
		if got := s.Metric(t, `chancery_findings{code="proxy.crashing"`); len(got) != 1 {
			return fmt.Errorf("its series are %q", got)
		}
		return nil
	})
	report(time.Second, runningFor(0))
	s.why(t, name, 1, "it runs now")
	report(time.Hour, runningFor(time.Hour))
	s.why(t, name, 2, "an Istio proxy does not report")
	s.awaitOutput(t, "status", "proxy.crashing", false)
}
