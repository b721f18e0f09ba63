package inject

import (
	"encoding/json"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/volumes"
)

func TestEachOwnContainerMountsTheGate(t *testing.T) {
	data, _ := admit(`metadata: {}
spec: {initContainers: [{name: setup}], containers: [
  {name: web, volumeMounts: [{name: data, mountPath: /data}]},
  {name: edited, volumeMounts: [{name: data, mountPath: /dev/chancery-proxy-ready}]}]}`)
	pod, _ := decode(data)
	pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: "from-another-webhook"})
	pod = readmit(t, pod)
	for _, c := range ownContainers(&pod) {
		want := []corev1.VolumeMount{barrierMount}
		if c.Name == "web" {
			want = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}, barrierMount}
		}
		if string(must(json.Marshal(c.VolumeMounts))) != string(must(json.Marshal(want))) {
			t.Errorf("%s mounts %v", c.Name, c.VolumeMounts)
		}
	}
	if mistakes := volumes.Check(&pod.Spec); len(mistakes) > 0 {
		t.Errorf("an injected pod gets the warnings %q", mistakes)
	}
}

func TestACopyLosesEveryInjectedContainer(t *testing.T) {
	data, _ := admit(`metadata: {}
spec: {volumes: [{name: chancery-proxy-bootstrap}], containers: [{name: a, livenessProbe: {httpGet: {port: 15020, path: /x}}}],
  initContainers: [{name: chancery-init}, {name: chancery-proxy},
    {name: chancery-drain, env: [{name: CHANCERY_PROBES, value: '{"/x": {"protocol": "tcp", "port": 80}}'}]}]}`)
	pod, names := decode(data)
	if !slices.Equal(names, []string{proxyContainer}) || len(pod.Spec.Volumes) != len(proxyVolumes) {
		t.Error(data)
	}
}

func TestOnlyCaptureByThePodAddsAnInitContainer(t *testing.T) {
	pod := parsePod("{metadata: {annotations: {chancery.dev/exclude-outbound-ports: '5432'}}, spec: {containers: [{name: a}]}}")
	all := injectWithDefaults(pod, constraints{}).Spec.InitContainers
	if len(all) != 2 || all[0].Name != initContainer || !slices.Contains(all[0].Args, "--exclude-outbound-ports=5432") ||
		*all[0].SecurityContext.RunAsUser != 0 || len(all[1].SecurityContext.Capabilities.Add) > 0 {
		t.Errorf("%s", must(json.Marshal(all)))
	}
}
