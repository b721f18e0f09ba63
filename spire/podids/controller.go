package podids

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust"
)

// Env is what a Controller needs from the server.
type Env struct {
	Domain     trust.Domain // the key of the lineage
	Federated  func() []trust.Domain
	Rows       *rows.Table
	Profile    *ca.Profile
	TokenTTL   time.Duration // the longest that an object may choose; 0 if JWT-SVIDs are not enabled
	Authority  *authority.Manager
	Names      *dnsnames.Guard
	Admins     interface{ Listed(trust.ID) bool }
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Logger     *slog.Logger
}

// Controller holds the clusters of a server.
type Controller struct {
	env      Env
	owners   *owners // nil without clusters
	clusters []*Cluster
	skipped  []string // the clusters without clusterSPIFFEIDs
}

// New returns a controller without clusters.
func New(env Env) *Controller { return &Controller{env: env} }

// Add adds a cluster, before its pods are watched. It returns nil if the cluster has no clusterSPIFFEIDs.
func (c *Controller) Add(config clusters.Config, pods *podwatch.Watch) (*Cluster, error) {
	if config.ClusterSPIFFEIDs == nil {
		c.skipped = append(c.skipped, config.Name)
		return nil, nil
	}
	if c.owners == nil {
		c.owners = newOwners(c.env.Rows)
	}
	k := &Cluster{env: &c.env, owners: c.owners, name: config.Name, config: config.ClusterSPIFFEIDs, pods: pods}
	var err error
	k.ignored, err = k.config.Ignored()
	if err != nil {
		return nil, fmt.Errorf("cluster %s: clusterSPIFFEIDs: %w", config.Name, err)
	}
	k.connect()
	c.clusters = append(c.clusters, k)
	return k, nil
}

// Run watches the clusters and reports on their objects, until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, k := range c.clusters {
		for _, run := range []func(context.Context){
			k.kind.Run, k.namespaceWatch.Run, k.nodeWatch.Run, k.follower.Run, k.report,
		} {
			running.Go(func() { run(ctx) })
		}
	}
	<-ctx.Done()
	running.Wait()
	return nil
}

// Names calls f with the DNS names of each registration that has any.
func (c *Controller) Names(f func(holder string, dns []string, commonName string)) {
	for _, k := range c.clusters {
		if !k.current().hasNames {
			continue
		}
		for _, p := range k.pods.All() {
			results, _ := k.render(p)
			for _, r := range results {
				if names, _, _ := k.allowedNames(&r); r.Served() && len(names) > 0 {
					f("pod "+p.Namespace+"/"+p.Name, names, "")
				}
			}
		}
	}
}

// Inspect returns the outcome of each object that selects a pod.
func (c *Controller) Inspect(cluster, namespace, name string) (all []*adminv1.PodID) {
	for _, k := range c.clusters {
		p := k.pods.Get(namespace, name)
		if k.name != cluster || p == nil {
			continue
		}
		results, _ := k.render(p)
		for _, r := range results {
			id := &adminv1.PodID{Object: r.Name, SpiffeId: r.ID.String()}
			if err := cmp.Or(r.Failed, r.Refused); err != nil {
				id.Error = strings.ToValidUTF8(err.Error(), "?")
			}
			all = append(all, id)
		}
	}
	return all
}

// MigrationBreaks describes the objects that would give a pod another path or other DNS names in a trust domain.
func (c *Controller) MigrationBreaks(to trust.Domain) (all []string) {
	for _, k := range c.clusters {
		if err := k.Ready(); err != nil {
			all = append(all, err.Error())
			continue
		}
		for _, p := range k.pods.All() {
			before, _ := k.render(p)
			after, _ := k.renderIn(to, p)
			for _, o := range append(Lost(before, after), Lost(after, before)...) {
				all = append(all, fmt.Sprintf("ClusterSPIFFEID %s of cluster %s: pods would get other paths or DNS "+
					"names; use the trust domain only at the start of the ID, as {{ .TrustDomain }}", o.Name, k.name))
			}
		}
	}
	return all
}
