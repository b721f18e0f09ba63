package server

import (
	"context"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/policy/linkerd"
	"github.com/chancery-project/chancery/internal/server/clusters"
)

// openLinkerd assembles the services for Linkerd proxies, if linkerd.listen is set.
func (s *Server) openLinkerd(service *csr.Service) (err error) {
	if s.proxies, err = s.settings.linkerd.Open(service, s.own); s.proxies == nil {
		return err
	}
	s.policies.ServeLinkerdRechecked(s.proxies.Server, func(ctx context.Context) (string, string, error) {
		p, err := s.proxies.Server.Peer(ctx)
		return p.Namespace, p.ServiceAccount, err
	}, s.proxies.Server.Recheck)
	return nil
}

// linkerdPolicies returns the settings of the group `linkerd`, or nil, and the cluster whose proxies get policies.
func (s *Settings) linkerdPolicies() (mesh *linkerd.Settings, proxies clusters.Config, err error) {
	if s.Linkerd == nil || s.policies == nil {
		return nil, proxies, nil
	}
	if s.linkerd.Listen != "" {
		proxies, err = s.clusters.WithServer("linkerd.cluster", s.linkerd.Cluster)
	}
	return &s.linkerd.Mesh, proxies, err
}
