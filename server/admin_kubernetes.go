package server

import (
	"fmt"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/kubeauth"
	"github.com/chancery-project/chancery/csr/clusters"
)

// KubernetesAdminsConfig selects the cluster whose users may be admins.
type KubernetesAdminsConfig struct {
	// Cluster is an entry of `clusters` with API server access. Default: the only one.
	Cluster string `json:"cluster,omitempty"`
}

// adminCluster returns the cluster of kubernetesAdmins, or nil if that is not configured.
func (s *Settings) adminCluster() (*clusters.Config, error) {
	if s.KubernetesAdmins == nil {
		return nil, nil
	}
	cluster, err := s.clusters.WithServer("kubernetesAdmins.cluster", s.KubernetesAdmins.Cluster)
	return &cluster, err
}

// authenticators returns svids and, if configured, the authenticator of Kubernetes users.
func (s *Server) authenticators(svids access.Authenticator) ([]access.Authenticator, error) {
	cluster, err := s.settings.adminCluster()
	if cluster == nil || err != nil {
		return []access.Authenticator{svids}, err
	}
	view, err := clusters.PodWatches(s.clusters).API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("kubernetesAdmins: %w", err)
	}
	users := kubeauth.New(view)
	users.ScopesOf = func(user string, groups []string) []string { return s.scopes().OfUser(user, groups) }
	return []access.Authenticator{svids, users}, nil
}
