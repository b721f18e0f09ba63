package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust/pki"
)

// ready returns nil if certificates can be issued, else what is missing.
func (s *Server) ready() error {
	if why := s.retired.Load(); why != nil {
		return *why
	}
	if _, err := s.authority.Signing.Issuer(); err != nil {
		return s.parent.Explain(err)
	}
	own := s.own()
	if own == nil {
		return errors.New("the server has no certificate yet")
	}
	err := pki.CheckPeriod("the server's own certificate", own.Leaf().NotBefore, own.NotAfter(), time.Now())
	if err != nil {
		return err
	}
	err = cmp.Or(s.health.Err(s.authority.Signing.KeyName()), s.authority.Signing.SecondIssuerErr(),
		s.health.Err(s.authority.Signing.SecondKey()), s.authority.Err(), s.statusRecords.Err())
	if err != nil {
		return err
	}
	if err := clusters.Blocking(s.clusters, s.policies.Health.Needed); err != nil {
		return err
	}
	if s.issuance != nil && s.issuance.Err() != nil {
		return s.issuance.Err()
	}
	return cmp.Or(s.log.Err(), s.logs.Err(), s.distributor.Ready(), s.handover.Err())
}

// readyToServe returns nil if the server should get traffic: it is ready, and is not draining.
func (s *Server) readyToServe() error {
	if s.grpc.Stopping() && s.retired.Load() == nil {
		return errors.New("the server is stopping")
	}
	return s.ready()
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

// watchReadiness keeps gRPC health in step with readiness, and logs changes, until ctx is canceled. It polls often
// during startup, and then every second.
func (s *Server) watchReadiness(ctx context.Context, started func()) {
	interval := 100 * time.Millisecond
	var previous error = errors.New("starting")
	why := reasons{next: time.Now().Add(reasonInterval)}
	_ = task.Loop{}.RunTimed(ctx, func(context.Context) (time.Duration, error) {
		for _, k := range s.clusters {
			k.LogHealth(s.logger)
		}
		err := s.ready()
		s.grpc.SetReady(err == nil)
		switch {
		case err == nil && previous != nil:
			s.wasReady.Store(true)
			s.logger.Info("ready", "listen", s.listener.Addr().String(), "metrics", s.metrics.Addr().String())
			interval = time.Second
			if started != nil {
				started()
				started = nil
			}
		case err != nil && previous == nil:
			why.logged(err, time.Now())
			s.logger.Error("no longer ready", "reason", err.Error())
		case err != nil && why.due(err, time.Now()): // /readyz gives the reason only on loopback
			why.logged(err, time.Now())
			s.logger.Warn("not ready", "reason", err.Error())
		}
		previous = err
		return interval, nil
	})
}
