package inject

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"
)

func readmit(t *testing.T, pod corev1.Pod) corev1.Pod {
	t.Helper()
	data, rejection := admit(string(must(json.Marshal(pod))))
	if rejection != "" {
		t.Fatal(rejection)
	}
	pod, _ = decode(data)
	return pod
}

func TestReinvocationKeepsChangesButNotTheGuards(t *testing.T) {
	data, _ := admit(probedPod)
	original, _ := decode(data)
	want := original.DeepCopy()
	for i := range 3 {
		c := &want.Spec.InitContainers[i]
		c.Image = "mirror/" + c.Image
		c.ImagePullPolicy = corev1.PullAlways
		c.Resources.Limits = corev1.ResourceList{"cpu": resource.MustParse("500m")}
		c.Env = append(c.Env, corev1.EnvVar{Name: "TZ", Value: "UTC"})
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: "/etc/localtime"})
		c.SecurityContext.SELinuxOptions = &corev1.SELinuxOptions{Level: "s0:c1,c2"}
	}
	changed := want.DeepCopy()
	for i := range 3 {
		c := &changed.Spec.InitContainers[i]
		c.Command = []string{"true"}
		c.Args = nil
		c.RestartPolicy = nil
		c.StartupProbe = nil
		c.Lifecycle = nil
		c.SecurityContext.RunAsUser = new(int64(1000))
		c.SecurityContext.Privileged = new(true)
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "token", MountPath: tokenDir})
	}
	slices.Reverse(changed.Spec.InitContainers)
	if got := readmit(t, *changed); !reflect.DeepEqual(got, *want) {
		t.Errorf("got  %s\nwant %s", must(json.Marshal(got)), must(json.Marshal(want)))
	}

	changed.UID = "" // as the API server presents whatever a pod's author submits
	if got := readmit(t, *changed); !reflect.DeepEqual(got, original) {
		t.Errorf("a copied pod keeps its own containers: %s", must(json.Marshal(got)))
	}
}

// summary prints each of cpu and memory as REQUEST/LIMIT.
func summary(c corev1.Container) string {
	r := c.Resources
	return fmt.Sprintf("%s/%s %s/%s", r.Requests.Cpu(), r.Limits.Cpu(), r.Requests.Memory(), r.Limits.Memory())
}

func TestResources(t *testing.T) {
	in := must(New(Config{Image: "chancery:1",
		Requests: map[string]string{"cpu": "50m", "memory": "64Mi"}, Limits: map[string]string{"memory": "512Mi"}}))
	for _, c := range []struct{ annotations, limits, quota, proxy, helper string }{
		{"", "", "", "50m/0 64Mi/512Mi", "5m/0 16Mi/128Mi"},
		{"", "", "limits.cpu: 4", "50m/500m 64Mi/512Mi", "5m/100m 16Mi/128Mi"},
		{"", "default: {cpu: 200m, memory: 128Mi}", "limits.cpu: 4", "50m/200m 64Mi/512Mi", "5m/100m 16Mi/128Mi"},
		{"", "default: {cpu: 20m}, max: {memory: 48Mi}", "", "20m/20m 48Mi/48Mi", "5m/20m 16Mi/48Mi"},
		{"", "min: {cpu: 100m, memory: 1Gi}", "", "100m/0 1Gi/1Gi", "100m/0 1Gi/1Gi"},
		{"", "default: {cpu: 1}, maxLimitRequestRatio: {cpu: 3, memory: 4}", "", "334m/1 128Mi/512Mi",
			"34m/100m 32Mi/128Mi"},
		{"", "type: Pod, max: {memory: 48Mi}", "", "50m/0 64Mi/512Mi", "5m/0 16Mi/128Mi"},
		{"proxy-cpu-limit: 20m, proxy-memory-limit: 32Mi", "", "", "20m/20m 32Mi/32Mi", "5m/0 16Mi/128Mi"},
		{"proxy-cpu-request: '.5', proxy-memory-request: 1Gi", "", "", "500m/0 1Gi/1Gi", "5m/0 16Mi/128Mi"},
		{"proxy-cpu-limit: '2', proxy-memory-limit: 2Gi", "", "limits.cpu: 4", "50m/2 64Mi/2Gi", "5m/100m 16Mi/128Mi"},
	} {
		pod, _ := decode(string(must(yaml.YAMLToJSON([]byte(probedPod)))))
		must(0, yaml.Unmarshal([]byte("{"+strings.ReplaceAll(c.annotations, "proxy-", "chancery.dev/proxy-")+"}"),
			&pod.Annotations))
		var namespace constraints
		must(0, yaml.Unmarshal([]byte("items: [{spec: {hard: {"+c.quota+"}}}]"), &namespace.quotas))
		must(0, yaml.Unmarshal([]byte("items: [{spec: {limits: [{type: Container, "+c.limits+"}]}}]"),
			&namespace.ranges))
		var got []string
		for _, op := range must(in.patch(&pod, func() *constraints { return &namespace })) {
			if container, ok := op.Value.(corev1.Container); ok {
				got = append(got, summary(container))
			}
		}
		if !slices.Equal(got, []string{c.proxy, c.proxy, c.helper}) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestBadResourceAnnotations(t *testing.T) {
	for annotations, want := range map[string]string{
		"proxy-cpu-limit: lots":                        `proxy-cpu-limit: "lots" is not a quantity such as 100m`,
		"proxy-cpu-request: '-1'":                      "not a quantity",
		"proxy-cpu-request: 1Gi":                       "not a quantity",
		"proxy-cpu-limit: '1e999999999'":               "not a quantity",
		"proxy-cpu-limit: '0'":                         "at least 10m",
		"proxy-memory-limit: 128m":                     "such as 128Mi",
		"proxy-memory-limit: '128'":                    "at least 16Mi",
		"proxy-memory-request: ''":                     "not a quantity",
		"proxy-cpu-limit: 50m, proxy-cpu-request: '1'": "is less than chancery.dev/proxy-cpu-request",
	} {
		pod := "metadata: {annotations: {" + strings.ReplaceAll(annotations, "proxy-", "chancery.dev/proxy-") + "}}"
		if _, got := admit(pod); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", annotations, got, want)
		}
	}
}
