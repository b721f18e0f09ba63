package signer

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Authority supplies the issuers. *authority.Signing implements it.
type Authority interface {
	Issuers() (*authority.Pair, error)
	IsLeader() bool
}

// Env holds the parts of a server that signing needs.
type Env struct {
	Domain      trust.Domain
	Authority   Authority
	Profile     *ca.Profile
	Clusters    map[string]csr.ClusterConfig
	Log         *audit.Log
	Sampler     *ca.Sampler
	Agents      *hub.Hub
	Revocations revocation.Source
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
	PodWatch    podwatch.Shared // optional
	// DerivesNames reports whether certificates get the common name that is derived from their ID. Optional.
	DerivesNames func() bool
}

// Service signs Kubernetes certificate requests.
type Service struct{ controller *Controller }

// Open creates the signer without contacting the API server.
func (p *Settings) Open(e Env) (*Service, error) {
	signer := NewSigner(SignerConfig{
		Env: e, Cluster: p.cluster.Name, PodLifetime: p.lifetime, Requesters: p.requesters, Root: p.root,
	})
	cluster, err := e.PodWatch.API(p.cluster.Name, p.cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("signing: %w", err)
	}
	c := NewController(ControllerConfig{Cluster: cluster, PodSigner: p.pods, NamedSigner: p.named}, signer)
	return &Service{c}, nil
}

// Run signs until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	return s.controller.Run(ctx)
}

// Problems is the health check of signing.
func (s *Service) Problems() []health.Finding { return s.controller.Problems() }
