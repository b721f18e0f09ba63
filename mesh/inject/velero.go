package inject

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/volumes"
)

// Velero's file-system backup would copy the private key in a volume of the CSI driver. Its restore writes a file into
// each volume and holds the pod until that exists, which never happens in a read-only one.

// Annotations of a pod with lists of volumes, separated by commas. Velero reads the first if it copies all volumes by
// default, and otherwise only the second. It ignores no spaces.
const (
	veleroExcludes = "backup.velero.io/backup-volumes-excludes"
	veleroIncludes = "backup.velero.io/backup-volumes"
)

// excludeFromVelero returns the operations that keep Velero away from the CSI driver's volumes: those that injection
// adds, and the pod's own. The entries for other volumes stay.
func excludeFromVelero(pod *corev1.Pod) (ops []operation) {
	var ours []string
	for _, v := range slices.Concat(proxyVolumes, pod.Spec.Volumes) {
		if v.CSI != nil && v.CSI.Driver == volumes.Driver {
			ours = append(ours, v.Name)
		}
	}
	listed := func(key string) []string {
		return strings.FieldsFunc(pod.Annotations[key], func(r rune) bool { return r == ',' })
	}
	if len(pod.Annotations) == 0 {
		ops = append(ops, operation{"add", "/metadata/annotations", struct{}{}})
	}
	excluded := listed(veleroExcludes)
	for _, name := range ours {
		excluded = collect.AppendNew(excluded, name)
	}
	ops = append(ops, setAnnotation(veleroExcludes, strings.Join(excluded, ",")))
	isOurs := func(name string) bool { return slices.Contains(ours, name) }
	if included := listed(veleroIncludes); slices.ContainsFunc(included, isOurs) {
		ops = append(ops, setAnnotation(veleroIncludes, strings.Join(slices.DeleteFunc(included, isOurs), ",")))
	}
	return ops
}

func setAnnotation(key, value string) operation {
	return operation{"add", "/metadata/annotations/" + strings.ReplaceAll(key, "/", "~1"), value}
}
