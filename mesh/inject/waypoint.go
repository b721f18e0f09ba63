package inject

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/chancery-project/chancery/mesh/capture"
)

const (
	drainContainer  = "chancery-drain"
	bootstrapVolume = "chancery-proxy-bootstrap"
	// helperUID runs the containers beside a waypoint's proxy.
	helperUID = 65532
	// waypointGrace is how many seconds a terminating waypoint keeps serving, while its clients move to other pods.
	waypointGrace = 15
)

// WaypointPod returns the spec of a pod that runs only a proxy, as a waypoint.
func (in *Injector) WaypointPod(account string) corev1.PodSpec {
	shared := corev1.VolumeMount{Name: bootstrapVolume, MountPath: bootstrapDir}
	setup := in.container(initContainer, helperUID)
	setup.Args = []string{"proxy", "bootstrap", "--waypoint", "--pod-ip=$(POD_IPS)", "--out=" + bootstrapFile}
	setup.Env = []corev1.EnvVar{fromField("POD_IPS", "status.podIPs")}
	setup.VolumeMounts = []corev1.VolumeMount{shared}

	drain := in.container(drainContainer, helperUID)
	drain.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	lower(drain.Resources.Requests, corev1.ResourceCPU, resource.MustParse("5m"))
	lower(drain.Resources.Requests, corev1.ResourceMemory, resource.MustParse("16Mi"))
	lower(drain.Resources.Limits, corev1.ResourceMemory, resource.MustParse("128Mi")) // it counts against quotas
	drain.Args = []string{"proxy", "drain", "--dir=" + bootstrapDir}
	drain.Env = []corev1.EnvVar{{Name: "GOMAXPROCS", Value: "1"}}
	drain.VolumeMounts = []corev1.VolumeMount{shared}
	drain.Lifecycle = &corev1.Lifecycle{PreStop: drainHook("/chancery", "--start")}

	proxy := in.container(proxyContainer, capture.ProxyUID)
	proxy.Image = in.proxyImage
	proxy.Command = []string{"envoy"} // the stock entry point expects root
	proxy.Args = envoyArgs()
	proxy.VolumeMounts = []corev1.VolumeMount{socketMount, {Name: bootstrapVolume, MountPath: bootstrapDir, ReadOnly: true}}
	proxy.StartupProbe = &corev1.Probe{ProbeHandler: envoyReady, PeriodSeconds: 1, TimeoutSeconds: 3, FailureThreshold: 600}
	proxy.ReadinessProbe = &corev1.Probe{ProbeHandler: envoyReady}
	proxy.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: waypointGrace}}}

	// The cluster autoscaler does not evict a pod with an emptyDir on disk.
	inMemory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
	return corev1.PodSpec{
		ServiceAccountName: account, AutomountServiceAccountToken: new(false),
		Volumes:        []corev1.Volume{socket, {Name: bootstrapVolume, VolumeSource: inMemory}},
		InitContainers: []corev1.Container{setup, drain}, Containers: []corev1.Container{proxy},
	}
}
