package inject

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// injectedUID marks a pod for the rest of its admission. A pod's author cannot forge it, unlike an annotation: the API
// server clears or rejects a submitted UID before the first webhook, and assigns the real one after the last.
const injectedUID = "chancery-injected"

// tokenDir is where the API server mounts the service account's token into every container.
const tokenDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// earlier returns the container of this name that an earlier call in the same admission injected, or nil. One that came
// with the pod, as in a copy of a running pod, does not count.
func earlier(pod *corev1.Pod, name string) *corev1.Container {
	i := slices.IndexFunc(pod.Spec.InitContainers, func(c corev1.Container) bool { return c.Name == name })
	if i < 0 || pod.UID != injectedUID {
		return nil
	}
	return &pod.Spec.InitContainers[i]
}

// merge keeps what other admission steps did to an injected container, such as its image and resources. It restores
// what capture depends on and what confines the container.
func merge(changed, own corev1.Container) corev1.Container {
	c := changed
	c.Command = own.Command
	c.Args = own.Args
	c.RestartPolicy = own.RestartPolicy
	c.Lifecycle = own.Lifecycle
	c.StartupProbe = own.StartupProbe
	c.ReadinessProbe = own.ReadinessProbe
	c.LivenessProbe = own.LivenessProbe
	c.SecurityContext = own.SecurityContext
	if s := changed.SecurityContext; s != nil {
		c.SecurityContext.SELinuxOptions = s.SELinuxOptions
		c.SecurityContext.AppArmorProfile = s.AppArmorProfile
		if p := s.SeccompProfile; p != nil && p.Type == corev1.SeccompProfileTypeLocalhost {
			c.SecurityContext.SeccompProfile = p
		}
	}
	c.Env = own.Env
	c.VolumeMounts = own.VolumeMounts
	for _, e := range changed.Env {
		if !slices.ContainsFunc(own.Env, func(o corev1.EnvVar) bool { return o.Name == e.Name }) {
			c.Env = append(c.Env, e)
		}
	}
	for _, m := range changed.VolumeMounts {
		taken := func(o corev1.VolumeMount) bool { return o.MountPath == m.MountPath }
		if m.MountPath != tokenDir && !isInjectedVolume(m.Name) && !slices.ContainsFunc(own.VolumeMounts, taken) {
			c.VolumeMounts = append(c.VolumeMounts, m)
		}
	}
	return c
}
