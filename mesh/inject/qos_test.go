package inject

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// injectWithDefaults injects a pod with the chart's default resources.
func injectWithDefaults(pod corev1.Pod, namespace constraints) corev1.Pod {
	in := must(New(Config{Image: "chancery:1",
		Requests: map[string]string{"cpu": "50m", "memory": "64Mi"}, Limits: map[string]string{"memory": "512Mi"}}))
	data := must(json.Marshal(pod))
	ops := must(in.patch(pod.DeepCopy(), func() *constraints { return &namespace }))
	pod, _ = decode(string(must(must(jsonpatch.DecodePatch(must(json.Marshal(ops)))).Apply(data))))
	return pod
}

func parsePod(text string) (pod corev1.Pod) {
	must(0, yaml.Unmarshal([]byte(strings.ReplaceAll(text, "proxy-", "chancery.dev/proxy-")), &pod))
	return pod
}

func TestGuaranteedPodsStayGuaranteed(t *testing.T) {
	const db = "{name: db, resources: {limits: {cpu: 4, memory: 8Gi}, requests: {cpu: 4000m, memory: 8Gi}}}"
	for _, c := range []struct {
		other, annotations, limits, proxy, helper string
		warns                                     bool
	}{
		{proxy: "500m/500m 512Mi/512Mi"},
		{other: "{name: setup}", proxy: "50m/0 64Mi/512Mi", helper: "5m/0 16Mi/128Mi"},
		{limits: "default: {cpu: 2}", proxy: "500m/500m 512Mi/512Mi"},
		{limits: "default: {cpu: 200m}", proxy: "200m/200m 512Mi/512Mi"},
		{limits: "min: {cpu: 200m}, max: {memory: 256Mi}",
			proxy: "500m/500m 256Mi/256Mi", helper: "200m/200m 128Mi/128Mi"},
		{annotations: "proxy-cpu-limit: '2', proxy-memory-limit: 96Mi",
			proxy: "2/2 96Mi/96Mi"},
		{annotations: "proxy-cpu-request: '1', proxy-memory-request: 1Mi",
			proxy: "1/1 512Mi/512Mi"},
		{annotations: "proxy-cpu-request: 100m, proxy-cpu-limit: '.1'",
			proxy: "100m/100m 512Mi/512Mi"},
		{annotations: "proxy-cpu-request: 100m, proxy-cpu-limit: '1'",
			proxy: "100m/1 512Mi/512Mi", warns: true},
	} {
		pod := parsePod("{metadata: {annotations: {" + c.annotations + "}}, " +
			"spec: {containers: [" + db + "], initContainers: [" + c.other + "]}}")
		if got := warnings(&pod); (len(got) > 0) != c.warns {
			t.Errorf("%+v: the warnings are %q", c, got)
		}
		var namespace constraints
		must(0, yaml.Unmarshal([]byte("items: [{spec: {limits: [{type: Container, "+c.limits+"}]}}]"),
			&namespace.ranges))
		for range 2 { // the second call is a reinvocation
			pod = injectWithDefaults(pod, namespace)
			all := pod.Spec.InitContainers
			got := []string{summary(all[0]), summary(all[1]), summary(all[2])}
			if !slices.Equal(got, []string{c.proxy, c.proxy, cmp.Or(c.helper, "100m/100m 128Mi/128Mi")}) {
				t.Errorf("%+v: got %q", c, got)
			}
		}
	}

	pod := injectWithDefaults(parsePod("spec: {containers: [{name: db}]}"), constraints{})
	pod.Spec.Containers = parsePod("spec: {containers: [" + db + "]}").Spec.Containers // as an autoscaler does
	if got := summary(injectWithDefaults(pod, constraints{}).Spec.InitContainers[1]); got != "500m/500m 512Mi/512Mi" {
		t.Errorf("the proxy of a pod that a later webhook made Guaranteed has %s", got)
	}
}

func TestPodLevelResourcesGrowByTheProxy(t *testing.T) {
	for _, c := range []struct{ pod, container, want string }{
		{"requests: {cpu: 20m, memory: 64Mi}, limits: {memory: 256Mi}", "", "75m/0 144Mi/896Mi"},
		{"requests: {cpu: 1}", "requests: {cpu: 1}", "1055m/0 0/0"},
		{"requests: {cpu: 2, memory: 2Gi}, limits: {cpu: 2, memory: 2Gi}", "", "2055m/2055m 2688Mi/2688Mi"},
		// Newer API servers default the pod's requests only after admission.
		{"limits: {cpu: 2, memory: 2Gi}", "", "2055m/2055m 2688Mi/2688Mi"},
		{"limits: {cpu: 2, memory: 2Gi}", "requests: {cpu: 100m, memory: 128Mi}", "0/2055m 0/2688Mi"},
		{"limits: {memory: 1e300}, requests: {memory: 1Gi}", "", "0/0 1104Mi/1e+300"},
		{"", "", "0/0 0/0"},
	} {
		pod := parsePod("spec: {resources: {" + c.pod + "}, containers: [{name: a, resources: {" + c.container + "}}]}")
		for _, call := range []string{"first call", "reinvocation", "copy"} {
			if call == "copy" {
				pod.UID = ""
			}
			pod = injectWithDefaults(pod, constraints{})
			if got := summary(corev1.Container{Resources: *pod.Spec.Resources}); got != c.want {
				t.Errorf("%+v, %s: got %s", c, call, got)
			}
		}
	}
}
