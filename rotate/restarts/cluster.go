package restarts

import (
	"context"

	"github.com/chancery-project/chancery/kube/eviction"
	"github.com/chancery-project/chancery/kube/reload"
)

// Cluster is the cluster that has the pods. *eviction.Cluster implements it, and describes the methods.
type Cluster interface {
	Snapshot() Snapshot
	Replicas(ctx context.Context, namespace string, owner reload.Owner) (int, error)
	Evict(ctx context.Context, p *Pod, dryRun bool) error
	Announce(ctx context.Context, p *Pod, message string) error
}

// These are what a Cluster shows.
type (
	Snapshot = eviction.Snapshot
	Pod      = eviction.Pod
)
