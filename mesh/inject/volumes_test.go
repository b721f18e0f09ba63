package inject

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/volumes"
)

// Bottlerocket's SELinux policy allows no entry point on the kubelet's disk, which may also be mounted noexec.
func TestEveryProgramRunsFromAnImage(t *testing.T) {
	gateway := gatewayPod(httpsPorts, "chancery.dev/https-secrets: a, chancery.dev/egress-secrets: b")
	data, _ := admit(gateway)
	byNode, _ := decode(data)
	byPod := injectWithDefaults(parsePod(gateway), constraints{})
	waypoint := injector.WaypointPod("a")
	all := slices.Concat(byNode.Spec.InitContainers, byPod.Spec.InitContainers,
		waypoint.InitContainers, waypoint.Containers)
	if len(all) != 9 {
		t.Fatalf("got %d containers", len(all))
	}
	for _, c := range all {
		// The arguments count too, because a program may start another.
		words := slices.Concat(c.Command, c.Args)
		words = append(words, execsOf(c)...)
		for i, word := range words {
			onVolume := func(m corev1.VolumeMount) bool { return strings.HasPrefix(word, m.MountPath) }
			if slices.ContainsFunc(c.VolumeMounts, onVolume) && (i == 0 || words[i-1] != "-c") {
				t.Errorf("%s runs %s from a volume", c.Name, word)
			}
		}
	}
}

// execsOf returns the programs of a container's hooks and probes.
func execsOf(c corev1.Container) (programs []string) {
	add := func(e *corev1.ExecAction) {
		if e != nil {
			programs = append(programs, e.Command[0])
		}
	}
	for _, p := range []*corev1.Probe{c.StartupProbe, c.ReadinessProbe, c.LivenessProbe} {
		if p != nil {
			add(p.Exec)
		}
	}
	if l := c.Lifecycle; l != nil {
		for _, h := range []*corev1.LifecycleHandler{l.PostStart, l.PreStop} {
			if h != nil {
				add(h.Exec)
			}
		}
	}
	return programs
}

// A mount point could not be created in a read-only volume, such as the node's /dev.
func TestThePodsOwnContainersGetNoMount(t *testing.T) {
	const text = `metadata: {}
spec: {initContainers: [{name: setup}],
  containers: [{name: a, volumeMounts: [{name: dev, mountPath: /dev, readOnly: true}]}]}`
	data, _ := admit(text)
	pod, _ := decode(data)
	if original := parsePod(text); !reflect.DeepEqual(ownContainers(&pod), ownContainers(&original)) {
		t.Error(data)
	}
	if mistakes := volumes.Check(&pod.Spec); len(mistakes) > 0 {
		t.Errorf("an injected pod gets the warnings %q", mistakes)
	}
}

// The second UID is that of a pod that a server of that release has injected earlier in the same admission.
func TestAPodOfTheLastReleaseLosesItsBarrier(t *testing.T) {
	const barrier = "{name: chancery-proxy-ready, mountPath: /dev/chancery-proxy-ready, subPath: gate}"
	for _, uid := range []string{"", injectedUID} {
		data, rejection := admit(`metadata: {uid: "` + uid + `"}
spec:
  volumes: [{name: chancery-proxy-socket}, {name: chancery-proxy-program}, {name: chancery-proxy-ready}, {name: data}]
  initContainers:
  - name: chancery-proxy
    command: [/opt/chancery/chancery, proxy, run]
    env: [{name: CHANCERY_PROBES, value: '{"/x": {"protocol": "tcp", "port": 80}}'}]
    volumeMounts: [{name: chancery-proxy-program, mountPath: /opt/chancery}]
  - {name: setup, volumeMounts: [` + barrier + `]}
  containers:
  - name: a
    livenessProbe: {httpGet: {port: 15020, path: /x}}
    volumeMounts: [` + barrier + `, {name: data, mountPath: /data}]`)
		if rejection != "" {
			t.Fatal(rejection)
		}
		pod, names := decode(data)
		if !slices.Equal(names, []string{initContainer, proxyContainer, drainContainer, "setup"}) ||
			strings.Contains(string(must(json.Marshal(pod.Spec))), "/opt/chancery") || len(pod.Spec.Volumes) != 3 ||
			len(pod.Spec.InitContainers[3].VolumeMounts) != 0 || len(pod.Spec.Containers[0].VolumeMounts) != 1 ||
			!strings.Contains(pod.Spec.InitContainers[2].Env[2].Value, `"port":80`) {
			t.Error(data)
		}
	}
}

func TestOnlyCaptureByThePodIsPrivileged(t *testing.T) {
	const text = "{metadata: {annotations: {chancery.dev/exclude-outbound-ports: '5432'}}, spec: {containers: [{name: a}]}}"
	data, _ := admit(text)
	byNode, _ := decode(data)
	byPod := injectWithDefaults(parsePod(text), constraints{})
	for i, c := range slices.Concat(byPod.Spec.InitContainers, byNode.Spec.InitContainers) {
		s := c.SecurityContext
		if privileged := i == 0; (*s.RunAsUser == 0) != privileged || (len(s.Capabilities.Add) > 0) != privileged ||
			slices.Contains(c.Args, "--exclude-outbound-ports=5432") != (c.Name == initContainer) {
			t.Errorf("%s", must(json.Marshal(c)))
		}
	}
}
