package server

import (
	"cmp"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/csr/clusters"
)

// openPublishing creates the controller that publishes roots, CRLs and istiod's certificate to Kubernetes. The config
// must have `publishing`.
func openPublishing(s *replicaState, d *distribute.Distributor, all []*clusters.Cluster) (*publish.Publisher, error) {
	c := s.settings
	c.publishing.SetCA(s.authority.Document, c.admins.cluster)
	p, err := c.publishing.Open(publish.Env{
		Authority: s.authority, Distributor: d, Logger: s.logger, Metrics: s.registry,
		LinkerdNamespace: cmp.Or(c.Needs.LinkerdNamespace, "linkerd"), PodWatch: clusters.PodWatches(all),
		MaxTTL: c.profile.MaxTTL(), KeyType: c.profile.ServerKeyType(),
	})
	if err != nil {
		return nil, err
	}
	d.Agents().SetIstioCRLs(p.IstioCRLs)
	return p, nil
}
