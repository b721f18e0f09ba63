package sources

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/parent/certmanager"
	"github.com/chancery-project/chancery/ca/parent/cfssl"
	"github.com/chancery-project/chancery/ca/parent/files"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// parentClients is a parent with one client for each trust domain, because a migration needs issuers for two.
type parentClients struct {
	settings *ParentSettings
	env      ParentEnv
	clients  sync.Map // by trust.Domain
}

// client returns the parent's client for a trust domain, and creates it on first use. A failure is not cached.
func (p *parentClients) client(td trust.Domain) (renewal.Parent, error) {
	if have, ok := p.clients.Load(td); ok {
		return have.(renewal.Parent), nil
	}
	e := p.env
	e.Domain = td
	created, err := p.settings.open(e)
	if err != nil {
		return nil, fmt.Errorf("parent.%s: %w", p.settings.kind, err)
	}
	have, _ := p.clients.LoadOrStore(td, created)
	return have.(renewal.Parent), nil
}

// Sign sends a CSR to the client of the trust domain that the CSR names.
func (p *parentClients) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	parent, err := p.clientFor(der)
	if err != nil {
		return nil, err
	}
	return parent.Sign(ctx, der)
}

// signFor is Sign with another lifetime than the configured one. It implements authority.SecretParent.
func (p *parentClients) signFor(ctx context.Context, der []byte, ttl time.Duration) ([]*x509.Certificate, error) {
	settings := *p.settings
	settings.lifetime = ttl
	chain, err := renewal.SignOnce(ctx, &parentClients{settings: &settings, env: p.env}, der)
	if err != nil {
		return nil, fmt.Errorf("parent %s: %s", settings.kind, renewal.Shorten(err))
	}
	return chain, nil
}

// Abandon withdraws a request from a parent that keeps unanswered ones.
func (p *parentClients) Abandon(ctx context.Context, der []byte) error {
	if parent, err := p.clientFor(der); err == nil {
		if keeper, ok := parent.(*certmanager.Parent); ok {
			return keeper.Abandon(ctx, der)
		}
	}
	return nil
}

// clientFor returns the client for the trust domain in a CSR's URI SAN.
func (p *parentClients) clientFor(der []byte) (renewal.Parent, error) {
	request, err := x509.ParseCertificateRequest(der)
	if err != nil || len(request.URIs) != 1 {
		return nil, cmp.Or(err, errors.New("the issuer's request names no trust domain"))
	}
	td, err := trust.ParseDomain(request.URIs[0].Host)
	if err != nil {
		return nil, err
	}
	return p.client(td)
}

// open creates a client of the configured kind of parent, for e.Domain.
func (p *ParentSettings) open(e ParentEnv) (renewal.Parent, error) {
	switch c := p.config; p.kind {
	case "files":
		cfg := files.Config{Dir: c.Files.CACerts, Layout: plugged.CACerts, Domain: e.Domain, TTL: p.lifetime,
			Log:   e.Log,
			LogID: e.Authority.LogID}
		if c.Files.TLS != "" {
			cfg.Dir = c.Files.TLS
			cfg.Layout = plugged.TLS
		}
		return files.New(cfg), nil
	case "chancery":
		pinnedState := client.OpenPinnedTrust(client.PinnedTrustConfig{
			Domain: e.Domain, Logger: e.Logger, RootsFile: c.Chancery.ServerRoots,
		})
		return client.NewParent(p.chanceryClient(e.Domain, pinnedState)), nil
	case "certManager":
		api, err := kube.Config(c.CertManager.Kubeconfig)
		if err != nil {
			return nil, err
		}
		cfg := certmanager.Config{API: api, Namespace: c.CertManager.Namespace, Issuer: c.CertManager.Issuer,
			Kind:  c.CertManager.Kind,
			Group: c.CertManager.Group, TTL: p.lifetime}
		config.SetDefault(&cfg.Kind, "Issuer")
		config.SetDefault(&cfg.Group, "cert-manager.io")
		return certmanager.New(cfg)
	}
	return p.webFor(e.Domain)
}

// web is webFor for callers that do not need the trust domain.
func (p *ParentSettings) web() (renewal.Parent, error) { return p.webFor(trust.Domain{}) }

// webFor creates the client of a Vault or cfssl parent, which are called over HTTPS.
func (p *ParentSettings) webFor(td trust.Domain) (renewal.Parent, error) {
	if f := p.config.Vault; f != nil {
		if standIn, ok := network.StandIn[renewal.Parent](f.Address); ok {
			return standIn, nil
		}
	}
	if f := p.config.CFSSL; f != nil {
		return cfssl.New(cfssl.Config{
			Address: f.Address, Roots: f.Roots, Label: f.Label, Profile: f.Profile, KeyFile: f.AuthKeyFile,
			Chain: f.ChainFile,
		})
	}
	return p.config.Vault.open(td, p.lifetime)
}

// chanceryClient returns the config of a client of a parent that is another Chancery.
func (p *ParentSettings) chanceryClient(td trust.Domain, pinnedState *client.PinnedTrust) client.Config {
	f := p.config.Chancery
	return client.Config{
		Servers: []string{f.Server}, Domain: td, Roots: client.RootsFile(f.ServerRoots),
		Token: client.TokenFile(f.TokenFile), Cluster: f.Cluster, TTL: p.lifetime, PinnedTrust: pinnedState,
	}
}
