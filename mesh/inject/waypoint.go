package inject

import corev1 "k8s.io/api/core/v1"

// waypointGrace is how many seconds a terminating waypoint keeps serving, while its clients move to other pods.
const waypointGrace = 15

// WaypointPod returns the spec of a pod that runs only a proxy, as a waypoint.
func (in *Injector) WaypointPod(account string) corev1.PodSpec {
	setup := in.container(initContainer, helperUID)
	setup.Args = []string{"proxy", "bootstrap", "--waypoint", "--pod-ip=$(POD_IPS)", "--out=" + bootstrapFile}
	setup.Env = []corev1.EnvVar{fromField("POD_IPS", "status.podIPs")}
	setup.VolumeMounts = []corev1.VolumeMount{{Name: bootstrapVolume, MountPath: bootstrapDir}}
	proxy := in.proxy()
	proxy.RestartPolicy = nil
	proxy.StartupProbe = &corev1.Probe{ProbeHandler: envoyReady, PeriodSeconds: 1, TimeoutSeconds: 3, FailureThreshold: 600}
	proxy.ReadinessProbe = &corev1.Probe{ProbeHandler: envoyReady}
	proxy.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: waypointGrace}}}
	return corev1.PodSpec{
		ServiceAccountName: account, AutomountServiceAccountToken: new(false), Volumes: volumes,
		InitContainers: []corev1.Container{setup, in.drain()}, Containers: []corev1.Container{proxy},
	}
}
