package server

import (
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/trust"
)

// openPublishing creates the controller that publishes roots, CRLs and istiod's certificate to Kubernetes.
func (s *core) openPublishing(d *distribute.Distributor, all []*clusters.Cluster) (*publish.Publisher, error) {
	admins, err := s.settings.adminCluster()
	if err != nil {
		return nil, err
	}
	s.settings.publishing.SetCA(s.authority.Document, admins)
	p, err := s.settings.publishing.Open(publish.Env{
		Bundle:   func() (*trust.Bundle, error) { return s.authority.Document().Bundle(s.settings.domain) },
		IsLeader: s.authority.IsLeader, Pin: d.ServerPin, Logger: s.logger, Metrics: s.registry,
		LinkerdNamespace: s.settings.linkerd.Mesh.ControlNamespace, PodWatch: clusters.PodWatches(all),
		Issuer: s.authority.Issuer, MaxTTL: s.settings.profile.MaxTTL(), Ledger: d.Consumers(),
		Istio: d.Istio(),
	})
	d.Agents().SetIstioCRLs(p.IstioCRLs())
	return p, err
}
