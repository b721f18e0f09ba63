package publish

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Env holds the parts of a server that a Publisher needs.
type Env struct {
	Authority   *authority.Manager
	Distributor *distribute.Distributor
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
	PodWatch    podwatch.Shared // optional

	LinkerdNamespace string        // used only with Config.Linkerd
	MaxTTL           time.Duration // of workload certificates; used only with Config.Istio
	KeyType          ca.KeyType    // of istiod's certificate
}

// Publisher publishes roots.
type Publisher struct {
	publisher *Writer
	others    []other
	crls      *CRLSource // nil without `istio`
	cluster   string
}

// other publishes the ConfigMaps in a further cluster.
type other struct {
	name string
	*Writer
}

// Open creates the publisher without contacting the API server.
func (p *Settings) Open(e Env) (*Publisher, error) {
	c := WriterConfig{
		Authority: e.Authority, Manager: p.manager, Force: p.force,
		Signer: p.signer, Lead: p.lead, Pin: e.Distributor,
		Namespaces: p.selector, Required: p.neededByIstio, Hint: p.hint, Logger: e.Logger, Metrics: e.Metrics,
	}
	c.ConfigMaps = map[string][]Key{}
	roots := func(c Contents) string { return c.Roots }
	if p.linkerd {
		c.ConfigMaps[names.LinkerdConfigMap] = []Key{{Name: names.LinkerdKey, Of: roots}}
		c.Only = map[string]string{names.LinkerdConfigMap: e.LinkerdNamespace}
	}
	if p.maps != nil {
		c.ConfigMaps[p.maps.Name] = []Key{{Name: "roots.pem", Of: roots},
			{Name: endorsement.PinFile("roots.pem"), Of: func(c Contents) string { return c.Pin }},
			{Name: "bundle.json", Of: func(c Contents) string { return c.Bundle }},
			{Name: caKey, Of: Contents.copyOfRoots}}
		if p.maps.Istio {
			c.ConfigMaps[IstioName] = []Key{{Name: istioRootsKey, Of: roots}}
		}
	}
	var crls *CRLSource
	if p.istio != nil {
		crls = NewCRLSource(*p.istio, e.Distributor.Istio().CRLs, e.Authority.IsLeader, p.floor)
		e.Distributor.Istio().WaitFor(crls)
		c.Istio = p.openIstio(e, crls)
	}
	k, err := p.open(e, c, p.cluster)
	if err != nil {
		return nil, fmt.Errorf("publishing: %w", err)
	}
	out := &Publisher{publisher: k, crls: crls, cluster: p.cluster.Name}
	for _, cluster := range p.others {
		k, err := p.openOther(e, c, cluster)
		if err != nil {
			return nil, fmt.Errorf("publishing.allClusters: %s: %w", cluster.Name, err)
		}
		out.others = append(out.others, other{cluster.Name, k})
	}
	return out, nil
}

// open connects a publisher to a cluster.
func (p *Settings) open(e Env, c WriterConfig, cluster clusters.Config) (_ *Writer, err error) {
	c.View, err = e.PodWatch.API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return nil, err
	}
	c.REST, c.HTTP = c.View.Client()
	k, err := NewWriter(c)
	if err != nil {
		return nil, err
	}
	k.isFormer = p.isFormer
	if p.maps != nil {
		for _, namespace := range p.ownNamespaces(cluster) {
			k.SetEssential(namespace, p.maps.Name)
		}
	}
	return k, nil
}

// openOther derives a further cluster's publisher from the config of the first.
func (p *Settings) openOther(e Env, c WriterConfig, cluster clusters.Config) (*Writer, error) {
	c.ConfigMaps = maps.Clone(c.ConfigMaps)
	delete(c.ConfigMaps, names.LinkerdConfigMap)
	c.Signer = ""
	c.Only = nil
	c.Istio = nil
	c.Logger = c.Logger.With("cluster", cluster.Name)
	c.Metrics = prometheus.NewRegistry() // the metrics have no label for the cluster; findings report its failures
	return p.open(e, c, cluster)
}

// Run publishes until ctx is canceled.
func (p *Publisher) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.publisher.Run(ctx) })
	for _, o := range p.others {
		g.Go(func() error { return o.Run(ctx) })
	}
	return g.Wait()
}

// Unpublished lists the objects that lack the newest roots. A rotation waits for them.
func (p *Publisher) Unpublished() []string {
	all := p.publisher.Unpublished()
	for _, o := range p.others {
		for _, line := range o.Unpublished() {
			all = append(all, "cluster "+o.name+": "+line)
		}
	}
	return all
}

// IstioCRLs reports which of a cluster's Istio proxies get CRLs.
func (p *Publisher) IstioCRLs(cluster string) (ztunnel, sidecars bool) {
	if p.crls == nil || p.cluster != cluster {
		return false, false
	}
	crls := p.crls.Current()
	return crls != nil && crls.Ztunnel != "", crls != nil && (crls.Sidecars != "" || crls.SidecarsOnRevocation)
}

// Problems is the health check of publishing.
func (p *Publisher) Problems() []health.Finding {
	var all []string
	if err := p.publisher.Err(); err != nil {
		all = append(all, err.Error())
	}
	for _, o := range p.others {
		if err := o.Err(); err != nil {
			all = append(all, "cluster "+o.name+": "+err.Error())
		}
	}
	return health.Warn("publishing.failing", "roots", "are not published everywhere", all...)
}
