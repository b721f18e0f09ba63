package meshagent

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/ecds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// addADS adds the ADS service to the socket that c configures, and returns it. The ADS server takes over the services
// that were in c.Also. It attests a caller with c.Attest, and refuses one whose workload is not in the mesh.
func (s *Settings) addADS(
	c *sds.Config, m mode, table *meshTable, toClose *closures.Tracker, reg prometheus.Registerer, logger *slog.Logger,
) *ads.Server {
	var beside []ads.Service
	for _, service := range c.Also {
		beside = append(beside, service)
	}
	limits.DeclareCapacity(reg, "agent_mesh_topics", table.topics.usage)
	cluster := s.Cluster
	if s.Machine != nil {
		cluster = cmp.Or(s.Machine.MeshCluster, cluster)
	}
	server := ads.New(ads.Config{
		Table: table.Subscribe, Topics: &table.topics, Cluster: cluster, Logger: logger, Metrics: reg, Beside: beside,
		GuardWaypoint: s.guardWaypoint, Closures: toClose,
		Attest: func(ctx context.Context) (*ads.Workload, error) {
			peer, ok := socket.PeerOf(ctx)
			if !ok {
				return nil, errors.New("connection has no peer credentials")
			}
			source, err := c.Attest(ctx, peer)
			if err != nil {
				return nil, err
			}
			rules, err := m.rulesOf(peer)
			if err != nil {
				return nil, err
			}
			if why := policy.WhyNotInMesh(rules.Table.Status().Set); why != "" {
				return nil, errors.New(why)
			}
			return rules.workload(unlessRevoked(m.revocationOf(ctx, peer), source)), nil
		},
	})
	c.Also = []sds.Service{server}
	return server
}

func (s *sidecar) rulesOf(peer socket.Peer) (*Rules, error) { return s.policies.rulesOf(peer) }

func (n *node) rulesOf(peer socket.Peer) (*Rules, error) { return n.policies.rulesOf(peer) }

// withProxiesPage adds the page /proxies. A node or machine agent adds it only on a loopback address, because any pod
// or host could otherwise read about other workloads.
func (s *Settings) withProxiesPage(pages map[string]func() string, server *ads.Server) map[string]func() string {
	sidecar := s.Node == nil && s.Machine == nil
	if addr, err := netip.ParseAddrPort(s.Metrics); sidecar || (err == nil && addr.Addr().IsLoopback()) {
		pages["/proxies"] = server.String
	}
	return pages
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

// unreadableFiles returns a notice if a proxy cannot load the files of a TLS rule. It names only the first such proxy.
func unreadableFiles(streams []sds.StreamStatus) []string {
	for _, st := range streams {
		if nack := st.LastNACK; nack != nil && len(nack.Names) > 0 && xds.ProxyFilesSecret(nack.Names[0]) != nil {
			proxy := fmt.Sprint("process ", st.Peer.PID)
			if st.Peer.PodUID != "" {
				proxy = "the pod with the UID " + st.Peer.PodUID
			}
			return []string{fmt.Sprintf("%s%s%s: it cannot load a certificate for the outside: %.120q",
				syncwire.NoticeFallback, syncwire.NoticeUnsupported, proxy, nack.Message)}
		}
	}
	return nil
}
