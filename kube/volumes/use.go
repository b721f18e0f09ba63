package volumes

import (
	"iter"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Use is how a pod's containers use the driver's volumes.
type Use struct {
	// Mounted counts the volumes that a container mounts. The kubelet ignores the others.
	Mounted int
	// Frozen is set if a running container mounts its SVID by a subPath, and so never sees a renewal.
	Frozen bool
}

// UseOf reads a pod's spec.
func UseOf(pod *corev1.PodSpec) (u Use) {
	for _, v := range pod.Volumes {
		if v.CSI == nil || v.CSI.Driver != Driver {
			continue
		}
		format := v.CSI.VolumeAttributes[Files]
		mounted := false
		for m := range mountsOf(pod, v.Name) {
			mounted = true
			u.Frozen = u.Frozen || (CheckFormat(format) == nil && m.outdates() && !m.onlyTrusts())
		}
		if mounted {
			u.Mounted++
		}
	}
	return u
}

// mount is one container's mount of a volume.
type mount struct {
	corev1.VolumeMount
	container *corev1.Container
	finishes  bool // the container runs to completion before the others start
}

// mountsOf yields the mounts of a volume in all of a pod's containers. An init container with a RestartPolicy is a
// sidecar, and does not finish.
func mountsOf(pod *corev1.PodSpec, volume string) iter.Seq[mount] {
	return func(yield func(mount) bool) {
		for list, containers := range [][]corev1.Container{pod.InitContainers, pod.Containers} {
			for i := range containers {
				c := &containers[i]
				for _, m := range c.VolumeMounts {
					if m.Name == volume && !yield(mount{m, c, list == 0 && c.RestartPolicy == nil}) {
						return
					}
				}
			}
		}
	}
}

// isWhole reports whether the container mounts the whole volume, and not a subPath.
func (m mount) isWhole() bool { return path.Clean(m.SubPath+m.SubPathExpr) == "." }

// outdates reports whether the mount goes stale: a subPath keeps what the volume had when the container started, which
// matters if the container keeps running.
func (m mount) outdates() bool { return !m.isWhole() && !m.finishes }

// onlyTrusts reports whether the subPath has only roots or CRLs.
func (m mount) onlyTrusts() bool {
	return slices.Contains([]string{"bundle.pem", "crl.pem", "truststore.p12"}, path.Base(m.SubPath))
}
