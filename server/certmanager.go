package server

import (
	"fmt"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/kube/certmanager"
)

// openCertificates opens the watch of cert-manager's Certificates, which the issuer, rotations and findings share.
func openCertificates(s *replicaState, all []*clusters.Cluster) (*certmanager.Watch, error) {
	cluster := s.settings.certManager.Cluster
	api, err := clusters.PodWatches(all).API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("certManager: %w", err)
	}
	return certmanager.NewWatch(api, s.logger.With("cluster", cluster.Name)), nil
}
