package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/files"
	"github.com/chancery-project/chancery/ca/parent/cfssl"
	parentfiles "github.com/chancery-project/chancery/ca/parent/files"
	parentkube "github.com/chancery-project/chancery/ca/parent/kube"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/ca/parent/vault"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
)

// ParentEnv holds the parts of a server that a Renewer needs.
type ParentEnv struct {
	Domain    trust.Domain
	Authority *authority.Keeper
	Log       *audit.Log
	Logger    *slog.Logger
	Metrics   prometheus.Registerer
	MinLife   time.Duration // see renewal.Config
}

// Renewer renews a server's issuer. A nil Renewer, for a server without a parent, does nothing.
type Renewer struct{ renewer *renewal.Renewer }

// Open creates the renewer without contacting the parent. Nil settings return nil.
func (p *ParentSettings) Open(e ParentEnv) (*Renewer, error) {
	if p == nil {
		return nil, nil
	}
	parent, err := p.open(e)
	if err != nil {
		return nil, fmt.Errorf("parent.%s: %w", p.kind, err)
	}
	return &Renewer{renewal.New(renewal.Config{
		Name: p.kind, Parent: parent, Authority: e.Authority, Domain: e.Domain, Asked: p.lifetime, MinLife: e.MinLife,
		Logger: e.Logger, Metrics: e.Metrics,
	})}, nil
}

// Wait blocks until the server has its first issuer, so that callers do not fail and back off meanwhile.
func (r *Renewer) Wait(ctx context.Context, a *authority.Keeper) {
	for r != nil {
		if _, err := a.Issuer(); err == nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// Run renews until ctx is canceled.
func (r *Renewer) Run(ctx context.Context) error {
	if r == nil {
		return nil
	}
	return r.renewer.Run(ctx)
}

// Explain adds the parent's failure, if any, to the reason why nothing can be issued.
func (r *Renewer) Explain(err error) error {
	if r == nil || r.renewer.Err() == nil {
		return err
	}
	return fmt.Errorf("%w: %s", err, renewal.Shorten(r.renewer.Err()))
}

func (p *ParentSettings) open(e ParentEnv) (renewal.Parent, error) {
	switch c := p.config; p.kind {
	case "files":
		cfg := parentfiles.Config{Dir: c.Files.CACerts, Layout: files.CACerts, Domain: e.Domain, TTL: p.lifetime,
			Log:   e.Log,
			LogID: e.Authority.LogID}
		if c.Files.TLS != "" {
			cfg.Dir, cfg.Layout = c.Files.TLS, files.TLS
		}
		return parentfiles.New(cfg), nil
	case "chancery":
		anchor, err := client.OpenAnchor(client.AnchorConfig{
			Domain: e.Domain, Logger: e.Logger, RootsFile: c.Chancery.ServerRoots,
		})
		return client.NewParent(client.Config{
			Servers: []string{c.Chancery.Server}, Domain: e.Domain, Roots: client.RootsFile(c.Chancery.ServerRoots),
			Token: client.TokenFile(c.Chancery.TokenFile), Cluster: c.Chancery.Cluster, TTL: p.lifetime,
			Anchor: anchor,
		}), err
	case "certManager":
		api, err := kube.Config(c.CertManager.Kubeconfig)
		if err != nil {
			return nil, err
		}
		cfg := parentkube.Config{API: api, Namespace: c.CertManager.Namespace, Issuer: c.CertManager.Issuer,
			Kind:  c.CertManager.Kind,
			Group: c.CertManager.Group, TTL: p.lifetime}
		process.SetDefault(&cfg.Kind, "Issuer")
		process.SetDefault(&cfg.Group, "cert-manager.io")
		return parentkube.New(cfg)
	}
	return p.webFor(e.Domain)
}

// web is webFor for callers that do not need the trust domain.
func (p *ParentSettings) web() (renewal.Parent, error) { return p.webFor(trust.Domain{}) }

// webFor creates the parents that are called over HTTPS.
func (p *ParentSettings) webFor(td trust.Domain) (renewal.Parent, error) {
	if f := p.config.CFSSL; f != nil {
		return cfssl.New(cfssl.Config{
			Address: f.Address, Roots: f.Roots, Label: f.Label, Profile: f.Profile, KeyFile: f.AuthKeyFile,
			Chain: f.ChainFile,
		})
	}
	v := p.config.Vault
	cfg := vault.Config{
		Address: v.Address, Roots: v.Roots, Namespace: v.Namespace, Mount: v.Mount, Issuer: v.Issuer,
		TokenFile: v.TokenFile, Domain: td, TTL: p.lifetime,
	}
	process.SetDefault(&cfg.Mount, "pki")
	if k := v.Kubernetes; k != nil {
		cfg.Kubernetes = &vault.Kubernetes{Role: k.Role, Mount: k.Mount, TokenFile: k.TokenFile}
		process.SetDefault(&cfg.Kubernetes.Mount, "kubernetes")
		process.SetDefault(&cfg.Kubernetes.TokenFile, "/var/run/secrets/kubernetes.io/serviceaccount/token")
	}
	return vault.New(cfg)
}

// CheckRoots checks the roots given to `authority init` against the config: with a parent they are needed.
func (p *ParentSettings) CheckRoots(roots []*x509.Certificate) error {
	if p != nil && len(roots) == 0 {
		return errors.New(
			"a parent is configured, so the root is external: pass its certificate with --root FILE. It is " +
				"pinned, and the parent's responses cannot change it")
	}
	return nil
}

// DownstreamServices returns the gRPC service that signs issuers for downstream servers, if the config lists any. It
// fails if this server cannot sign them.
func DownstreamServices(
	service *csr.Service, td trust.Domain, a *authority.Keeper, grants map[trust.ID]csr.DownstreamGrant,
) ([]*grpc.ServiceDesc, error) {
	if len(grants) == 0 {
		return nil, nil
	}
	if err := a.SignsIssuers(); err != nil {
		return nil, fmt.Errorf("issuers: %w", err)
	}
	of := map[trust.ID]csr.DownstreamGrant{}
	for id, g := range grants { // as the config names the trust domain
		of[id.WithDomain(td)] = g
	}
	return []*grpc.ServiceDesc{csr.DownstreamService(service,
		csr.DownstreamConfig{Domain: td, Present: a.Present, Grants: of, Sign: signer{td, a}.sign})}, nil
}
