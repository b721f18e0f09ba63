package inject

import (
	"encoding/json"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/chancery-project/chancery/mesh/inject/probe"
)

// drain returns the sidecar of package drain. It must follow the proxy, which needs drain.EnvoyArgs.
func (in *Injector) drain() corev1.Container {
	c := in.container(drainContainer, helperUID)
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	lower(c.Resources.Requests, corev1.ResourceCPU, resource.MustParse("5m"))
	lower(c.Resources.Requests, corev1.ResourceMemory, resource.MustParse("16Mi"))
	lower(c.Resources.Limits, corev1.ResourceMemory, resource.MustParse("128Mi")) // it counts against quotas
	c.Args = []string{"proxy", "drain", "--dir=" + bootstrapDir}
	c.Env = []corev1.EnvVar{{Name: "GOMAXPROCS", Value: "1"}}
	c.VolumeMounts = []corev1.VolumeMount{{Name: bootstrapVolume, MountPath: bootstrapDir}}
	c.Lifecycle = &corev1.Lifecycle{PreStop: drainHook("--start")}
	return c
}

// afterProxy returns that sidecar for an application's pod. It also runs the pod's probes, and holds the next container
// back until it listens and Envoy is ready.
func (in *Injector) afterProxy(targets probe.Targets) corev1.Container {
	c := in.drain()
	c.Lifecycle.PostStart = drainHook("--wait")
	if len(targets) > 0 {
		data, _ := json.Marshal(targets) // only strings and numbers
		c.Env = append(c.Env, fromField(probe.AddressEnv, "status.podIP"),
			corev1.EnvVar{Name: probe.Env, Value: strings.ReplaceAll(string(data), "$", `\u0024`)}) // the kubelet expands $(NAME)
	}
	return c
}

// drainHook returns a hook that, unlike one with HTTP, cannot be triggered over the network.
func drainHook(flag string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{
		Exec: &corev1.ExecAction{Command: []string{"/chancery", "proxy", "drain", flag, "--dir=" + bootstrapDir}},
	}
}
