package portforward

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/internal/collect"
)

// Protection is what keeps a release from losing its CA.
type Protection struct {
	LastBackup time.Time // the last success of the chart's CronJob, or zero
	Namespaces bool      // an admission policy refuses the deletion of the release's namespaces
	OnlyNode   string    // the node of all servers, if there are several
}

// ProtectionOf reads the cluster of an address, as the user.
func ProtectionOf(ctx context.Context, address string) (p Protection, _ error) {
	if !strings.HasPrefix(address, Scheme) {
		return p, errors.New("this address does not reach the cluster")
	}
	c, err := open(ctx, address)
	if err != nil {
		return p, err
	}
	names, err := c.cluster.podNames(ctx)
	if err != nil {
		return p, err
	}
	nodes := collect.Map(c.cluster.pods(ctx, names), func(p pod) string { return p.node })
	if len(nodes) > 1 && len(slices.Compact(nodes)) == 1 {
		p.OnlyNode = nodes[0]
	}
	var job struct {
		Status struct {
			LastSuccessfulTime time.Time `json:"lastSuccessfulTime"`
		} `json:"status"`
	}
	err = c.cluster.get(ctx, &job, "/apis/batch/v1/namespaces", c.cluster.namespace, "cronjobs/chancery-backup")
	if err != nil && !apierrors.IsNotFound(err) {
		return p, err
	}
	p.LastBackup = job.Status.LastSuccessfulTime
	for _, kind := range []string{"validatingadmissionpolicies", "validatingadmissionpolicybindings"} {
		err := c.cluster.get(ctx, new(struct{}), "/apis/admissionregistration.k8s.io/v1", kind, "chancery-keep")
		if apierrors.IsNotFound(err) {
			return p, nil
		} else if err != nil {
			return p, err
		}
	}
	p.Namespaces = true
	return p, nil
}
