package server

import (
	"context"
	"errors"
	"slices"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/health"
	"github.com/chancery-project/chancery/internal/kube/clusters"
	serverlinkerd "github.com/chancery-project/chancery/internal/linkerd"
	"github.com/chancery-project/chancery/internal/policies"
	"github.com/chancery-project/chancery/internal/policies/linkerd"
)

// openLinkerd assembles the services for Linkerd proxies, if linkerd.listen is set.
// They stop with the issuance API, so they are not among the components.
func (s *core) openLinkerd(service *csr.Service, controller *policies.Controller) (*serverlinkerd.Endpoint, error) {
	e, err := s.settings.linkerd.Open(service, s.own)
	if e == nil {
		return nil, err
	}
	controller.ServeLinkerdRechecked(e.Server, func(ctx context.Context) (string, string, error) {
		p, err := e.Server.PolicyPeer(ctx)
		return p.Namespace, p.ServiceAccount, err
	}, e.Server.Recheck)
	return e, controller.ServeOutbound(e.Server, s.settings.linkerd.ClusterDomain, e.Server.Recheck)
}

// linkerdPolicies returns the settings of the group `linkerd`, or nil, and the cluster whose proxies get policies.
func (s *Settings) linkerdPolicies() (mesh *linkerd.Settings, proxies clusters.Config, err error) {
	if len(s.linkerd.Mesh.ProxyEnv) > 0 && (s.Policy == nil || s.Policy.Webhook == nil) {
		return nil, proxies, errors.New("linkerd.proxyEnv needs policy.webhook, whose listener it shares")
	}
	if s.Linkerd == nil || s.policies == nil {
		return nil, proxies, nil
	}
	if s.linkerd.Listen != "" {
		proxies, err = s.clusters.WithServer("linkerd.cluster", s.linkerd.Cluster)
	}
	return &s.linkerd.Mesh, proxies, err
}

// linkerdProblems returns the findings about the settings of the Linkerd whose proxies are served.
func (s *Server) linkerdProblems() []*health.Result {
	profile := s.settings.linkerd.Profile
	if profile == nil {
		return nil
	}
	differences, unread := s.policies.LinkerdProblems(profile.DefaultTTL())
	return slices.Concat(health.Bad("linkerd.differs", "some settings", "override Linkerd's", differences...),
		health.Bad("linkerd.unread", "Linkerd's settings", "cannot be read", unread...))
}
