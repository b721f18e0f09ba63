package reload

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// These bound what a pod adds to the list of its node. The CSI driver mounts no more volumes, and no ID is longer.
const maxVolumes, maxID = 8, 100

// Target is the container that gets a pod's signal.
type Target struct {
	Signal, Container string
	// ID is the runtime's ID of the container, as in its status. It is empty unless the container is running.
	ID      string
	Volumes []string // the names of the volumes with files that it mounts whole
}

// targetOf finds the container that a request names. If it names none, that is the only one that mounts files.
func targetOf(o *corev1.Pod, r Request) (Target, error) {
	var found []Target
	for i, c := range slices.Concat(o.Spec.InitContainers, o.Spec.Containers) {
		finishes := i < len(o.Spec.InitContainers) && c.RestartPolicy == nil
		t := Target{Signal: r.Signal, Container: c.Name}
		for _, m := range c.VolumeMounts {
			whole := path.Clean(m.SubPath+m.SubPathExpr) == "."
			if whole && len(t.Volumes) < maxVolumes && hasFiles(volumeOf(o, m.Name)) {
				t.Volumes = collect.AppendNew(t.Volumes, m.Name)
			}
		}
		if s := statusOf(o, c.Name); s.State.Running != nil {
			t.ID = strings.Clone(text.Clip(s.ContainerID, maxID))
		}
		if !finishes && len(t.Volumes) > 0 && (r.Container == "" || r.Container == c.Name) {
			found = append(found, t)
		}
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return Target{}, fmt.Errorf("several containers mount a volume with files; name one, as in %s:%.63s",
			r.Signal, found[0].Container)
	case r.Container != "":
		return Target{}, fmt.Errorf("the pod has no container %s that keeps running and mounts a whole volume with "+
			"files; name one that does", r.Container)
	}
	return Target{}, errors.New("a signal follows only the updates of a Chancery volume with files, and no container " +
		"mounts a whole one; for a Secret, use restart")
}
