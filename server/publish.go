package server

import (
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/csr/clusters"
)

// openPublishing creates the controller that publishes roots, CRLs and istiod's certificate to Kubernetes.
func (s *core) openPublishing(d *distribute.Distributor, all []*clusters.Cluster) (*publish.Publisher, error) {
	admins, err := s.settings.adminCluster()
	if err != nil {
		return nil, err
	}
	s.settings.publishing.SetCA(s.authority.Document, admins)
	p, err := s.settings.publishing.Open(publish.Env{
		Authority: s.authority, Distributor: d, Logger: s.logger, Metrics: s.registry,
		LinkerdNamespace: s.settings.linkerd.Mesh.ControlNamespace, PodWatch: clusters.PodWatches(all),
		MaxTTL: s.settings.profile.MaxTTL(), KeyType: s.settings.profile.ServerKeyType(),
	})
	d.Agents().SetIstioCRLs(p.IstioCRLs)
	return p, err
}
