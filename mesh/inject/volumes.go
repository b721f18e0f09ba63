package inject

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/volumes"
)

// Names of the injected volumes.
const (
	socketVolume    = "chancery-proxy-socket"
	bootstrapVolume = "chancery-proxy-bootstrap"
)

const (
	socketDir     = "/run/chancery"
	bootstrapDir  = "/etc/chancery-proxy"
	bootstrapFile = bootstrapDir + "/bootstrap.json"
)

var (
	socket = csiVolume(socketVolume, true, nil)
	// The bootstrap is not in an emptyDir, for which `kubectl drain` would need a flag.
	proxyVolumes = []corev1.Volume{
		socket, csiVolume(bootstrapVolume, false, map[string]string{volumes.Files: volumes.ProxyState}),
	}

	socketMount    = corev1.VolumeMount{Name: socketVolume, MountPath: socketDir, ReadOnly: true}
	bootstrapMount = corev1.VolumeMount{Name: bootstrapVolume, MountPath: bootstrapDir}
)

func csiVolume(name string, readOnly bool, attributes map[string]string) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
		CSI: &corev1.CSIVolumeSource{Driver: volumes.Driver, ReadOnly: &readOnly, VolumeAttributes: attributes},
	}}
}

// isInjectedVolume reports whether injection adds a volume of this name. That includes the two of release 0.9.0,
// because a new pod may be a copy of any running pod.
func isInjectedVolume(name string) bool {
	return slices.Contains([]string{socketVolume, bootstrapVolume, "chancery-proxy-program", volumes.Barrier}, name) ||
		strings.HasPrefix(name, httpsVolume)
}

// unmountBarrier removes the barrier of release 0.9.0 from the containers in a list, given by its JSON pointer.
func unmountBarrier(list string, containers []corev1.Container) (ops []operation) {
	isBarrier := func(m corev1.VolumeMount) bool { return m.Name == volumes.Barrier }
	for i, c := range containers {
		ops = append(ops, prepend(fmt.Sprintf("%s/%d/volumeMounts", list, i), c.VolumeMounts, nil, isBarrier)...)
	}
	return ops
}
