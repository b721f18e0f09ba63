package publishing

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/evidence"
	reach "github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/pki/endorsement"
	"github.com/chancery-project/chancery/internal/server/siblings"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/publish"
	"github.com/chancery-project/chancery/trust/publish/kube"
)

// Env holds the parts of a server that a Publisher needs.
type Env struct {
	Bundle  func() (*trust.Bundle, error) // of the newest document
	Pin     func() string                 // the CA pin, or ""
	Drives  func() bool
	Logger  *slog.Logger
	Metrics prometheus.Registerer

	LinkerdNamespace string // used only with Config.Linkerd

	// Used only with Config.Istio.
	Issuer func() (*ca.Issuer, error)
	MaxTTL time.Duration // of workload certificates
	Ledger *evidence.Ledger
	// CRLs returns those that are safe for proxies, and their bundle, which is nil until they are known.
	CRLs func() (*trust.Bundle, siblings.Lists)
}

// Publisher publishes roots. A nil Publisher does nothing.
type Publisher struct{ publisher *kube.Publisher }

// Open creates the publisher without contacting the API server. A nil Plan returns nil.
func (p *Plan) Open(e Env) (*Publisher, error) {
	if p == nil {
		return nil, nil
	}
	cfg, client, err := reach.Client(p.cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("publishing: %w", err)
	}
	c := kube.Config{
		REST: cfg, HTTP: client, Bundle: e.Bundle, Drives: e.Drives, Manager: p.manager, Force: p.force,
		Signer: p.signer, Lead: p.lead, Pin: e.Pin,
		Namespaces: p.selector, Required: p.neededByIstio, Hint: p.hint, Logger: e.Logger, Metrics: e.Metrics,
	}
	c.ConfigMaps = map[string][]kube.Key{}
	roots := func(c publish.Contents) string { return c.Roots }
	if p.linkerd {
		c.ConfigMaps[publish.LinkerdConfigMap] = []kube.Key{{Name: publish.LinkerdKey, Of: roots}}
		c.Only = map[string]string{publish.LinkerdConfigMap: e.LinkerdNamespace}
	}
	if p.maps != nil {
		c.ConfigMaps[p.maps.Name] = []kube.Key{{Name: "roots.pem", Of: roots},
			{Name: endorsement.PinFile("roots.pem"), Of: func(c publish.Contents) string { return c.Pin }},
			{Name: "bundle.json", Of: func(c publish.Contents) string { return c.Bundle }}}
		if p.maps.Istio {
			c.ConfigMaps[IstioName] = []kube.Key{{Name: "root-cert.pem", Of: roots}}
		}
	}
	if p.istio != nil {
		c.Istio = p.openIstio(e)
	}
	k, err := kube.New(c)
	if err != nil {
		return nil, fmt.Errorf("publishing: %w", err)
	}
	return &Publisher{k}, nil
}

// Run publishes until ctx is canceled.
func (p *Publisher) Run(ctx context.Context) error {
	if p == nil {
		return nil
	}
	return p.publisher.Run(ctx)
}

// Unpublished lists the objects that lack the newest roots. A rotation waits for them.
func (p *Publisher) Unpublished() []string {
	if p == nil {
		return nil
	}
	return p.publisher.Unpublished()
}

// Trouble describes why publishing fails, or returns "".
func (p *Publisher) Trouble() string {
	if p == nil {
		return ""
	}
	if err := p.publisher.Trouble(); err != nil {
		return err.Error()
	}
	return ""
}
