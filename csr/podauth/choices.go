package podauth

import (
	"context"
	"slices"
	"time"

	"github.com/chancery-project/chancery/kube/names"
)

// PodChoices returns the annotations by which a pod chooses the key type and the lifetime of its SVIDs. It asks the API
// server if the watch lacks the pod, because a first SVID would otherwise keep the wrong key until its renewal. name
// and node may be empty.
func (c *Cluster) PodChoices(
	ctx context.Context, namespace, name, node string, hash []byte,
) (none names.PodAnnotations, _ error) {
	if c.pods == nil || len(hash) != len(podHash{}) {
		return none, nil
	}
	if p, _ := c.pods.hashed(podHash(hash), time.Now()); p != nil {
		return p.Choices, nil
	}
	if name != "" {
		p, err := c.getPod(ctx, podName{namespace, name})
		if err != nil {
			return none, err
		}
		return p.Choices, nil
	}
	l, err := c.listPods(ctx, namespace, node)
	if i := slices.IndexFunc(l.pods, func(p *pod) bool { return p.Hash == podHash(hash) }); i >= 0 {
		return l.pods[i].Choices, nil
	}
	return none, err
}
