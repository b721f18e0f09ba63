package inject

import (
	corev1 "k8s.io/api/core/v1"
)

const (
	// helperUID runs the containers beside a waypoint's proxy.
	helperUID = 65532
	// waypointGrace is how many seconds a terminating waypoint keeps serving, while its clients move to other pods.
	waypointGrace = 15
)

// WaypointPod returns the spec of a pod that runs only a proxy, as a waypoint.
func (in *Injector) WaypointPod(account string) corev1.PodSpec {
	setup := in.container(initContainer, helperUID)
	setup.Args = []string{"proxy", "bootstrap", "--waypoint", "--pod-ip=$(POD_IPS)", "--out=" + bootstrapFile}
	setup.Env = []corev1.EnvVar{fromField("POD_IPS", "status.podIPs")}
	setup.VolumeMounts = []corev1.VolumeMount{bootstrapMount}

	proxy := in.envoy()
	proxy.StartupProbe = &corev1.Probe{ProbeHandler: envoyReady, PeriodSeconds: 1, TimeoutSeconds: 3, FailureThreshold: 600}
	proxy.ReadinessProbe = &corev1.Probe{ProbeHandler: envoyReady}
	proxy.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: waypointGrace}}}

	// The cluster autoscaler does not evict a pod with an emptyDir on disk.
	inMemory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
	return corev1.PodSpec{
		ServiceAccountName: account, AutomountServiceAccountToken: new(false),
		Volumes:        []corev1.Volume{socket, {Name: bootstrapVolume, VolumeSource: inMemory}},
		InitContainers: []corev1.Container{setup, in.drainer(helperUID)}, Containers: []corev1.Container{proxy},
	}
}
