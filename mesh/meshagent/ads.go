package meshagent

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/ecds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// newADS returns the ADS server, which also serves the services beside it. It refuses a caller whose workload is not in
// the mesh.
func newADS(host agent.Host, policies rulesSource, table *meshTable, beside []ads.Service) *ads.Server {
	limits.DeclareCapacity(host.Metrics, "agent_mesh_topics", table.topics.usage)
	s := host.Settings
	cluster := s.Cluster
	if s.Machine != nil {
		cluster = cmp.Or(s.Machine.MeshCluster, cluster)
	}
	var guard waypointGuard
	if s.Node != nil {
		guard.installer = s.Node.CaptureInstaller
	}
	return ads.New(ads.Config{
		Table: table.Subscribe, Topics: &table.topics, Cluster: cluster, Logger: host.Logger, Metrics: host.Metrics,
		Beside: beside, GuardWaypoint: guard.install, Closures: host.Closures,
		Attest: func(ctx context.Context) (*ads.Workload, error) {
			peer, ok := socket.PeerOf(ctx)
			if !ok {
				return nil, errors.New("connection has no peer credentials")
			}
			source, err := host.Attest(ctx, peer)
			if err != nil {
				return nil, err
			}
			rules, err := policies.rulesOf(peer)
			if err != nil {
				return nil, err
			}
			if why := policy.WhyNotInMesh(rules.Table.Status().Set); why != "" {
				return nil, errors.New(why)
			}
			return rules.workload(host.UnlessRevoked(ctx, peer, source)), nil
		},
	})
}

// workload describes the workload to the ADS server.
func (r *Rules) workload(source sds.Source) *ads.Workload {
	var root laggingRoot
	return &ads.Workload{
		Name: r.Table.Status().Workload.Name, Policies: r.enforced.Watch, Close: ecds.Closer(r.enforced),
		Client: func() (mesh.Client, <-chan struct{}) {
			_, changed := r.Table.Subscriptions()
			w := r.Table.Status().Workload
			return mesh.Client{Namespace: w.Namespace, ServiceAccount: w.ServiceAccount, Labels: w.Labels}, changed
		},
		Trust: func() (*ads.Trust, <-chan struct{}) {
			view, changed := source()
			t := trustOf(view.Bundles)
			if t != nil && len(view.Identities) > 0 {
				id := view.Identities[0]
				t.OwnRoot, changed = root.follow(hex.EncodeToString(pki.NearestRoot(id.Chain, view.Bundles[0].All())), changed)
			}
			return t, changed
		},
	}
}

// trustOf classifies the trust domains of a view's bundles, of which the first is the local one.
func trustOf(bundles []*trust.Bundle) *ads.Trust {
	if len(bundles) == 0 {
		return nil
	}
	t := &ads.Trust{Local: []string{bundles[0].Domain().String()}}
	for _, b := range bundles[0].MigrationBundles() {
		if len(b.Roots()) > 0 {
			t.Local = append(t.Local, b.Domain().String())
		} else {
			t.Former = append(t.Former, b.Domain().String())
		}
	}
	t.Federated = collect.Map(bundles[1:], func(b *trust.Bundle) string { return b.Domain().String() })
	return t
}
