package inject

import corev1 "k8s.io/api/core/v1"

// drain returns the sidecar of package drain. It must follow the proxy, which needs drain.EnvoyArgs.
func (in *Injector) drain() corev1.Container {
	c := in.helper(drainContainer)
	c.Args = []string{"proxy", "drain", "--dir=" + bootstrapDir}
	c.Env = []corev1.EnvVar{{Name: "GOMAXPROCS", Value: "1"}}
	c.VolumeMounts = []corev1.VolumeMount{{Name: bootstrapVolume, MountPath: bootstrapDir}}
	// Unlike an HTTP hook, this cannot be triggered over the network.
	c.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{
		Exec: &corev1.ExecAction{Command: []string{"/chancery", "proxy", "drain", "--start", "--dir=" + bootstrapDir}},
	}}
	return c
}
