package signer

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"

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

// Env holds the parts of a server that a Service needs.
type Env struct {
	Domain      trust.Domain
	Authority   *authority.Manager
	Profile     *ca.Profile
	Clusters    map[string]csr.ClusterConfig
	Log         *audit.Log
	Sampler     *ca.Sampler
	Agents      *hub.Hub
	Revocations func() *revocation.Set
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
	PodWatch    podwatch.Shared // optional

	DerivesNames func() bool // see SignerConfig
}

// Service signs Kubernetes certificate requests. A nil Service does nothing.
type Service struct{ controller *Controller }

// Open creates the signer without contacting the API server. A nil Settings returns nil.
func (p *Settings) Open(e Env) (*Service, error) {
	if p == nil {
		return nil, nil
	}
	signer := NewSigner(SignerConfig{
		Domain: e.Domain, IssuerFor: e.Authority.IssuerFor, IssuerOf: e.issuerOf, Profile: e.Profile,
		Cluster: p.cluster.Name, Alive: e.Clusters[p.cluster.Name].Cluster.Alive, PodLifetime: p.lifetime,
		Requesters: p.requesters, Root: p.root, Log: e.Log, Sampler: e.Sampler, Ledger: e.Agents.Ledger(),
		Issued: e.Agents.Issued, Revocations: e.Revocations, Logger: e.Logger, DerivesNames: e.DerivesNames,
	})
	cluster, err := e.PodWatch.View(p.cluster.Name, p.cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("signing: %w", err)
	}
	c := NewController(ControllerConfig{
		Cluster: cluster, PodSigner: p.pods, NamedSigner: p.named, IsLeader: e.Authority.IsLeader,
		Logger: e.Logger, Metrics: e.Metrics,
	}, signer)
	return &Service{c}, nil
}

// issuerOf returns the issuer for an identity, which is issued exactly as requested or not at all.
func (e Env) issuerOf(id trust.ID) (*ca.Issuer, error) {
	p, err := e.Authority.Issuers()
	if err != nil {
		return nil, err
	}
	if err := p.Allows(id); err != nil {
		return nil, fmt.Errorf("%w: %w", ca.ErrName, err)
	}
	return p.As(id)
}

// Run signs until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	if s == nil {
		return nil
	}
	return s.controller.Run(ctx)
}

// Problems is the health check of signing. s may be nil.
func (s *Service) Problems() []health.Finding {
	if s == nil {
		return nil
	}
	all := s.controller.Failures()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		out = append(out, fmt.Sprintf("signer %s: %v", name, all[name]))
	}
	return health.Warn("signing.failing", "signer", "cannot sign Kubernetes requests", out...)
}
