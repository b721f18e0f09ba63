package admission

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// testQoS has the API server validate and classify each pod, without and with a proxy.
func (k *webhookCluster) testQoS(t *testing.T) {
	k.Create(t, `{apiVersion: v1, kind: Namespace, metadata: {name: qos}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: qos}}`)
	for _, c := range []struct{ pod, container string }{
		{"null", "limits: {cpu: 4, memory: 8Gi}"},
		{"null", "requests: {cpu: 1}, limits: {cpu: 4, memory: 8Gi}"},
		{"{limits: {cpu: 2, memory: 2Gi}}", ""},
		{"{limits: {cpu: 2, memory: 2Gi}}", "requests: {cpu: 100m, memory: 128Mi}"},
		{"{limits: {cpu: 2, memory: 2Gi}}", "limits: {cpu: 2, memory: 2Gi}"},
		{"{limits: {memory: 32Mi}}", ""},
		{"{limits: {cpu: 1, memory: 1Gi}, requests: {cpu: 1, memory: 1Gi}}", "requests: {cpu: 100m}"},
		{"{requests: {cpu: 1, memory: 1Gi}, limits: {memory: 2Gi}}", "requests: {cpu: 1, memory: 1Gi}"},
		{"{requests: {cpu: 20m, memory: 64Mi}, limits: {memory: 256Mi}}", ""},
	} {
		admit := func(label string) *corev1.Pod {
			var pod corev1.Pod
			check(t, yaml.Unmarshal(fmt.Appendf(nil, `{metadata: {name: a, labels: {chancery.dev/inject: %s}},
 spec: {resources: %s, containers: [{name: a, image: a, resources: {%s}, readinessProbe: {tcpSocket: {port: 80}}}]}}`,
				label, c.pod, c.container), &pod))
			got, err := k.Client.CoreV1().Pods("qos").Create(t.Context(), &pod,
				metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			if err != nil {
				t.Fatalf("%+v, injection %s: %v", c, label, err)
			}
			return got
		}
		plain := admit("disabled")
		injected := admit("enabled")
		if len(injected.Spec.InitContainers) != 3 || injected.Status.QOSClass != plain.Status.QOSClass {
			t.Errorf("%+v: the pod is %s, but %s with %d injected containers", c, plain.Status.QOSClass,
				injected.Status.QOSClass, len(injected.Spec.InitContainers))
		}
	}
}
