package certmanager

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust"
)

const (
	// statusInterval is how often the leader checks whether it can sign.
	statusInterval = 2 * time.Second
	// statusRefresh is how often it writes an unchanged ClusterIssuer, which restores a deleted one.
	statusRefresh = time.Minute
)

// Secrets supplies the issuers. *authority.Secrets implements it.
type Secrets interface {
	For(ctx context.Context, id trust.ID, current string) (authority.SecretSigner, error)
	Profile() *ca.Profile
}

// Env holds the parts of a server that the issuer needs.
type Env struct {
	signer.Env
	Secrets Secrets
	Watch   *certmanager.Watch
	Names   *dnsnames.Guard
}

// Issuer answers the requests of one cluster while this replica is the leader.
type Issuer struct {
	env        Env
	controller *signer.Controller
	retrier    *retrier

	// Only Run's goroutine uses these.
	status    certmanager.IssuerStatus
	published time.Time
}

// Open creates the issuer without contacting the API server.
func (s *Settings) Open(env Env) *Issuer {
	d := &decider{settings: s, env: env, throttle: newThrottle(s.quota), refusals: signer.NewRefusalLog(env.Env)}
	env.Watch.Foresee(d.foresee)
	name := "clusterissuers." + certmanager.IssuerGroup + "/" + certmanager.IssuerName
	kinds := map[string]signer.Kind{name: &requests{watch: env.Watch, decider: d}}
	return &Issuer{
		env: env, controller: signer.NewControllerOf(env.Env, kinds),
		retrier: &retrier{watch: env.Watch, started: time.Now(), tried: map[string]bool{}},
	}
}

// Run signs, and maintains the ClusterIssuer, until ctx is canceled.
func (i *Issuer) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { i.controller.Run(ctx) })
	failure := &task.Failure{Logger: i.env.Logger, Message: "cannot update cert-manager's objects", Report: true}
	return task.Loop{Every: statusInterval, Failure: failure}.Run(ctx, func(ctx context.Context) error {
		if !i.env.Authority.IsLeader() {
			i.published = time.Time{}
			return task.ErrIdle
		}
		return errors.Join(i.publish(ctx), i.retrier.step(ctx))
	})
}

// publish tells users, on the ClusterIssuer, whether their requests can be signed.
func (i *Issuer) publish(ctx context.Context) error {
	status := certmanager.IssuerStatus{Ready: true, Reason: "Signing", Message: "Chancery signs Certificates"}
	probe, err := ca.SecretID(i.env.Domain, "default", "default")
	if err == nil {
		_, err = i.env.Secrets.For(ctx, probe, "")
	}
	if err != nil {
		status = certmanager.IssuerStatus{Reason: "NotReady", Message: err.Error()}
	}
	status.Since = i.status.Since
	if status.Ready != i.status.Ready || status.Since.IsZero() {
		status.Since = time.Now()
	}
	if status == i.status && time.Since(i.published) < statusRefresh {
		return nil
	}
	if err := i.env.Watch.PublishIssuer(ctx, status); err != nil {
		return err
	}
	i.status = status
	i.published = time.Now()
	return nil
}

// Problems is the health check of the issuer.
func (i *Issuer) Problems() []health.Finding { return i.controller.Problems() }
