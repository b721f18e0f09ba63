package reload

import (
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/volumes"
)

// Source is a kind of place from which a container may load certificates or roots.
type Source int

// The sources.
const (
	Secret    Source = iota
	ConfigMap        // it matters if it is the one with the published roots
	Files            // a volume of the CSI driver with files
	Socket           // a volume of the CSI driver with the agent's socket
)

// Read is one container's use of one source.
type Read struct {
	Source    Source
	Name      string    // of the Secret or ConfigMap
	OnlyRoots bool      // it gets only the Secret's ca.crt
	Started   time.Time // when the container started; zero if it has yet to start, or to start again
}

// maxReads bounds the memory of a pod's profile.
const maxReads = 256

// rootsKey is the key of the roots in a Secret of cert-manager.
const rootsKey = "ca.crt"

// readsOf returns what a pod's containers may load. An init container counts too, because it may have converted a
// Secret for the program. Chancery's own containers follow rotations by themselves.
func readsOf(o *corev1.Pod) (all []Read) {
	for i, c := range slices.Concat(o.Spec.InitContainers, o.Spec.Containers) {
		if dataplane.IsInjectedContainer(c.Name) {
			continue
		}
		var started time.Time
		finishes := i < len(o.Spec.InitContainers) && c.RestartPolicy == nil
		if s := statusOf(o, c.Name).State; s.Running != nil {
			started = s.Running.StartedAt.Time
		} else if s.Terminated != nil && finishes {
			started = s.Terminated.StartedAt.Time
		}
		isAgent := len(c.Args) > 0 && c.Args[0] == "agent"
		for _, r := range append(mountedBy(o, &c), variablesOf(&c)...) {
			r.Started = started
			ignored := r.Source == ConfigMap && (isAgent || r.Name == "kube-root-ca.crt")
			if !ignored && len(all) < maxReads && !slices.Contains(all, r) {
				all = append(all, r)
			}
		}
	}
	return all
}

// mountedBy returns the sources that a container mounts.
func mountedBy(o *corev1.Pod, c *corev1.Container) (all []Read) {
	for _, m := range c.VolumeMounts {
		secret := func(name string, items []corev1.KeyToPath) {
			other := slices.ContainsFunc(items, func(k corev1.KeyToPath) bool { return k.Key != rootsKey })
			onlyRoots := (len(items) > 0 && !other) || (len(items) == 0 && path.Clean(m.SubPath) == rootsKey)
			all = append(all, Read{Source: Secret, Name: name, OnlyRoots: onlyRoots})
		}
		switch v := volumeOf(o, m.Name); {
		case v.Secret != nil:
			secret(v.Secret.SecretName, v.Secret.Items)
		case v.ConfigMap != nil:
			all = append(all, Read{Source: ConfigMap, Name: v.ConfigMap.Name})
		case v.Projected != nil:
			for _, s := range v.Projected.Sources {
				if s.Secret != nil {
					secret(s.Secret.Name, s.Secret.Items)
				} else if s.ConfigMap != nil {
					all = append(all, Read{Source: ConfigMap, Name: s.ConfigMap.Name})
				}
			}
		case hasFiles(v):
			all = append(all, Read{Source: Files})
		case v.CSI != nil && v.CSI.Driver == volumes.Driver && v.CSI.VolumeAttributes[volumes.Files] == "":
			all = append(all, Read{Source: Socket})
		}
	}
	return all
}

// variablesOf returns the sources of a container's environment.
func variablesOf(c *corev1.Container) (all []Read) {
	for _, e := range c.Env {
		switch from := e.ValueFrom; {
		case from == nil:
		case from.SecretKeyRef != nil:
			all = append(all, Read{Source: Secret, Name: from.SecretKeyRef.Name, OnlyRoots: from.SecretKeyRef.Key == rootsKey})
		case from.ConfigMapKeyRef != nil:
			all = append(all, Read{Source: ConfigMap, Name: from.ConfigMapKeyRef.Name})
		}
	}
	for _, from := range c.EnvFrom {
		if from.SecretRef != nil {
			all = append(all, Read{Source: Secret, Name: from.SecretRef.Name})
		} else if from.ConfigMapRef != nil {
			all = append(all, Read{Source: ConfigMap, Name: from.ConfigMapRef.Name})
		}
	}
	return all
}

// volumeOf returns a pod's volume, which is empty if there is none of that name.
func volumeOf(o *corev1.Pod, name string) corev1.VolumeSource {
	for i := range o.Spec.Volumes {
		if v := &o.Spec.Volumes[i]; v.Name == name {
			return v.VolumeSource
		}
	}
	return corev1.VolumeSource{}
}

// hasFiles reports whether a volume is one of the driver's with an SVID in files.
func hasFiles(v corev1.VolumeSource) bool {
	return v.CSI != nil && v.CSI.Driver == volumes.Driver && volumes.CheckFormat(v.CSI.VolumeAttributes[volumes.Files]) == nil
}
