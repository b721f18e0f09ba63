package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/ca/retention"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/trust"
)

// healthSources are the components whose state and findings the status reports, besides the authority's.
type healthSources struct {
	readiness   *readiness
	own         func() *trust.Identity
	distributor *distribute.Distributor
	replicas    *adminapi.Replicas
	logs        *retention.Manager
	rotations   *adminapi.Rotations
	federation  *federation.Controller
	clusters    []*clusters.Cluster
	metrics     *prometheus.Registry
	extensions  []func(*health.State)
	checks      []health.Check
}

// AddHealth adds the state and the findings of the server's components to a status report.
func (s *healthSources) AddHealth(state *health.State) {
	state.NotReady = health.ErrorText(s.readiness.ready())
	state.WasReady = s.readiness.wasReady.Load()
	if own := s.own(); own != nil {
		state.Certs = append(state.Certs, health.NewCertificate(health.KindServer, "active", true, own.Leaf(), state.Time))
	}
	key, err := s.distributor.Source.Key()
	state.Document.SetBundleKey(key, health.ErrorText(err))
	state.Store = s.replicas.Status()
	state.Storage = s.logs.Status()
	state.CRLs = s.distributor.Monitor.Status()
	state.Rotation = status.RotationOf(s.rotations.Current())
	for _, add := range s.extensions {
		add(state)
	}
	state.Federation, state.BundleEndpoint = s.federation.Report()
	for _, k := range s.clusters {
		state.Clusters = append(state.Clusters, health.Cluster{
			Name: k.Name, NotReady: health.ErrorText(k.Ready()), WasReady: k.WasReady(), LacksSigningKey: k.LacksSigningKey(),
		})
	}
	for _, u := range limits.ReadCapacity(s.metrics) {
		state.Capacity = append(state.Capacity, health.Capacity{Name: u.Name, Used: u.Used, Limit: u.Limit})
	}
	state.AgentCapacity = status.CapacityOf(s.distributor.Agents().NearLimits())
	for _, check := range s.checks {
		state.Add(check()...)
	}
}
