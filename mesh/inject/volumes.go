package inject

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/inject/barrier"
)

// Names of the injected volumes.
const (
	socketVolume  = "chancery-proxy-socket"
	programVolume = "chancery-proxy-program"
	barrierVolume = volumes.Barrier
)

const (
	socketDir     = "/run/chancery"
	programDir    = "/opt/chancery"
	program       = programDir + "/chancery"
	bootstrapDir  = "/etc/chancery-proxy"
	bootstrapFile = bootstrapDir + "/bootstrap.json"
)

var (
	socket       = csiVolume(socketVolume, true, nil)
	proxyVolumes = []corev1.Volume{
		socket, csiVolume(programVolume, true, map[string]string{volumes.Files: volumes.ProxyProgram}),
		csiVolume(barrierVolume, false, map[string]string{volumes.Files: volumes.ProxyState}),
	}

	socketMount = corev1.VolumeMount{Name: socketVolume, MountPath: socketDir, ReadOnly: true}
	// Each container has a writable /dev of its own, where the kubelet also mounts the termination log. A mount point
	// elsewhere could lie in a read-only volume.
	barrierMount = corev1.VolumeMount{
		Name: barrierVolume, MountPath: "/dev/chancery-proxy-ready", SubPath: barrier.SubPath, ReadOnly: true,
	}
)

func csiVolume(name string, readOnly bool, attributes map[string]string) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
		CSI: &corev1.CSIVolumeSource{Driver: volumes.Driver, ReadOnly: &readOnly, VolumeAttributes: attributes},
	}}
}

func isInjectedVolume(v corev1.Volume) bool {
	return slices.Contains([]string{socketVolume, programVolume, barrierVolume, bootstrapVolume}, v.Name) ||
		strings.HasPrefix(v.Name, httpsVolume)
}

// mountBarrier adds barrierMount to each of the pod's own containers in a list, given by its JSON pointer. The kubelet cannot
// start them until the proxy has opened the barrier; see package barrier.
func mountBarrier(list string, containers []corev1.Container) (ops []operation) {
	for i, c := range containers {
		path := fmt.Sprintf("%s/%d/volumeMounts", list, i)
		j := slices.IndexFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == barrierMount.MountPath })
		switch {
		case isInjected(c): // the proxy must start first
		case j >= 0:
			ops = append(ops, operation{"replace", fmt.Sprint(path, "/", j), barrierMount})
		case len(c.VolumeMounts) > 0:
			ops = append(ops, operation{"add", path + "/-", barrierMount})
		default:
			ops = append(ops, operation{"add", path, []corev1.VolumeMount{barrierMount}})
		}
	}
	return ops
}
