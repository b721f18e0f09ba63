package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// readiness decides whether the server can issue certificates, and tells gRPC's clients and the log.
type readiness struct {
	authority     *authority.Manager
	parent        *sources.Renewer // nil without one
	own           func() *trust.Identity
	keyHealth     *keys.Health
	statusRecords *statusrecord.Store
	clusters      []*clusters.Cluster
	needsCluster  []func(cluster string) error // see Hooks.NeedsCluster
	// conditions are the further components that must work, in the order in which their errors are reported.
	conditions []func() error
	grpc       *csr.Server
	logger     *slog.Logger

	retired  atomic.Pointer[error] // why grpc was stopped early, or nil
	wasReady atomic.Bool           // at least once since startup
}

// ready returns nil if certificates can be issued, else what is missing.
func (r *readiness) ready() error {
	if why := r.retired.Load(); why != nil {
		return *why
	}
	if _, err := r.authority.Signing.Issuer(); err != nil {
		if r.parent != nil {
			return r.parent.Explain(err)
		}
		return err
	}
	own := r.own()
	if own == nil {
		return errors.New("the server has no certificate yet")
	}
	err := pki.CheckPeriod("the server's own certificate", own.Leaf().NotBefore, own.NotAfter(), time.Now())
	if err != nil {
		return err
	}
	err = cmp.Or(r.keyHealth.Err(r.authority.Signing.KeyName()), r.authority.Signing.SecondIssuerErr(),
		r.keyHealth.Err(r.authority.Signing.SecondKey()), r.authority.Err(), r.statusRecords.Err())
	if err != nil {
		return err
	}
	if err := clusters.Blocking(r.clusters, r.whyNeeded); err != nil {
		return err
	}
	for _, condition := range r.conditions {
		if err := condition(); err != nil {
			return err
		}
	}
	return nil
}

// whyNeeded returns why the server must wait for a cluster although another one is ready, or nil.
func (r *readiness) whyNeeded(cluster string) error {
	for _, needs := range r.needsCluster {
		if why := needs(cluster); why != nil {
			return why
		}
	}
	return nil
}

// readyToServe returns nil if the server should get traffic: it is ready, and is not draining.
func (r *readiness) readyToServe() error {
	if r.grpc.Stopping() && r.retired.Load() == nil {
		return errors.New("the server is stopping")
	}
	return r.ready()
}

// watch keeps gRPC health in step with readiness, and logs changes, until ctx is canceled. It polls often
// during startup, and then every second.
func (r *readiness) watch(ctx context.Context, listen, metrics net.Addr, started func()) {
	interval := 100 * time.Millisecond
	var previous error = errors.New("starting")
	why := reasons{next: time.Now().Add(reasonInterval)}
	_ = task.Loop{}.RunTimed(ctx, func(context.Context) (time.Duration, error) {
		for _, k := range r.clusters {
			k.LogHealth(r.logger)
		}
		err := r.ready()
		r.grpc.SetReady(err == nil)
		switch {
		case err == nil && previous != nil:
			r.wasReady.Store(true)
			r.logger.Info("ready", "listen", listen.String(), "metrics", metrics.String())
			interval = time.Second
			if started != nil {
				started()
				started = nil
			}
		case err != nil && previous == nil:
			why.logged(err, time.Now())
			r.logger.Error("no longer ready", "reason", err.Error())
		case err != nil && why.due(err, time.Now()): // /readyz gives the reason only on loopback
			why.logged(err, time.Now())
			r.logger.Warn("not ready", "reason", err.Error())
		}
		previous = err
		return interval, nil
	})
}

// reasonInterval is how long a server may take to become ready before the reason is logged.
const reasonInterval = 10 * time.Second

// reasons limits the logging of why a server is not ready: once per reason, and once per reasonInterval, because some
// reasons contain changing numbers.
type reasons struct {
	last string
	next time.Time
}

// due reports whether a reason should be logged now.
func (r *reasons) due(err error, now time.Time) bool {
	return err.Error() != r.last && !now.Before(r.next)
}

func (r *reasons) logged(err error, now time.Time) {
	r.last = err.Error()
	r.next = now.Add(reasonInterval)
}
