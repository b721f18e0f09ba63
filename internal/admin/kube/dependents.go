package kube

import (
	"context"

	"github.com/chancery-project/chancery/internal/kube/dependents"
)

// SurveyPods compares the pods of an address's cluster with the release there. It reads as the user, not through the
// servers.
func SurveyPods(ctx context.Context, address string) (*dependents.Damage, error) {
	c, err := open(ctx, address)
	if err != nil {
		return nil, err
	}
	return dependents.Survey(ctx, c.cluster.client, c.cluster.namespace)
}
