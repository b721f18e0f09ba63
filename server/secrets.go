package server

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/rotate/secrets"
)

// secretPropagation is how long a changed Secret takes to reach its readers, unless `publishing` sets the times: two
// sync periods of the kubelet, and a minute for programs to read their files again.
const secretPropagation = 3 * time.Minute

// secretRenewals carries cert-manager's Secrets through rotations and revocations.
type secretRenewals struct {
	*secrets.Controller
	cluster     secrets.Cluster
	propagation time.Duration // how long a changed Secret takes to reach its readers
	components  []Component
}

// simulatedCertManager stands in for `certManager` and its cluster in a simulation, which has no API server.
type simulatedCertManager interface {
	secrets.Cluster
	Times() (maxDuration, propagation time.Duration)
	// Sign answers the requests until ctx is canceled.
	Sign(context.Context, *authority.Manager, revocation.Source) error
}

func certManagerStandIn() (simulatedCertManager, bool) {
	return network.StandIn[simulatedCertManager]("cert-manager")
}

// openSecrets returns nil unless the server signs certificates in Secrets. watch may be nil.
func openSecrets(s *replicaState, d *distribute.Distributor, watch *certmanager.Watch) *secretRenewals {
	r := &secretRenewals{propagation: secretPropagation}
	if p := s.settings.publishing; p != nil {
		r.propagation = p.Floor()
	}
	c := secrets.Config{
		Domain: s.domain, Replica: s.authority, Cluster: watch, Revocations: d, Log: s.log, Logger: s.logger,
	}
	if standIn, ok := certManagerStandIn(); ok {
		c.Cluster = standIn
		_, r.propagation = standIn.Times()
		r.components = []Component{func(ctx context.Context) error { return standIn.Sign(ctx, s.authority, d) }}
	} else if watch == nil {
		return nil
	}
	r.cluster = c.Cluster
	r.Controller = secrets.New(c)
	r.components = append(r.components, r.Controller.Run)
	return r
}

// Run renews the Secrets until ctx is canceled.
func (r *secretRenewals) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range r.components {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}
