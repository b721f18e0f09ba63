package registry

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// Cluster feeds a Registry from one API server. A kind without a CRD has no objects, and a failed request never counts
// as an empty list.
type Cluster struct {
	registry *Registry
	name     string
	pods     *podwatch.Follower
	feeds    []*kindFeed // of the other kinds
}

// NewCluster returns a Cluster, which contacts the API server only in Run. An empty kubeconfig means in-cluster.
func NewCluster(r *Registry, name, kubeconfig string, shared podwatch.Shared, log *slog.Logger) (*Cluster, error) {
	pods, err := shared.Open(name, kubeconfig, log)
	if err != nil {
		return nil, err
	}
	c := &Cluster{registry: r, name: name}
	c.pods = pods.Subscribe("the service registry", podwatch.Needs{Mesh: true}, r.podHandler(name))
	for _, kind := range r.kinds {
		if kind.FilesOnly {
			r.Replace(name, kind, nil) // so that the registry does not wait for a list
		} else if kind != Pods {
			c.feeds = append(c.feeds, newKindFeed(r, part{name, kind}, pods.API(), log))
		}
	}
	return c, nil
}

// Run watches until ctx is canceled.
func (c *Cluster) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { c.pods.Run(ctx) })
	for _, f := range c.feeds {
		wg.Go(func() { f.watch.Run(ctx) })
	}
	wg.Wait()
	return nil
}

// Failures describes the kinds that have not been listed yet, or have failed for at least long.
func (c *Cluster) Failures(long time.Duration) (all []string) {
	all = kube.DescribeFailure(c.pods, c.pods.Synced(), long, Pods.Resource, c.name)
	for _, f := range c.feeds {
		all = append(all, kube.DescribeFailure(&f.watch, f.listed.Load(), long, f.kind.Resource, c.name)...)
	}
	return all
}

// QuotaUsage returns the highest quota usage of any kind in any namespace. used is a percentage, so limit is 100.
func (c *Cluster) QuotaUsage() (used, limit int64) {
	most := c.registry.podUsage(c.name)
	for _, f := range c.feeds {
		most = max(most, f.filter.usage())
	}
	return int64(most), 100
}
