package server

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// components lists everything that runs beside the issuance listeners.
func (s *Server) components() []Component {
	all := append(stateComponents(s.state), s.replicas.Run, s.formats.Run,
		// Rotation.
		s.rotation.Run, s.bundleKeys.Run, s.jwt.Run,
		// Roots and CRLs, for agents and for other CAs.
		s.distributor.Run, s.federation.Run, s.following.Run, s.downstream.Recorder.Run, s.follower.Run,
		// Issuance.
		s.machines.Run, s.names.Run, s.podIDs.Run, s.sampler.Run,
		// Health and administration.
		s.workloads.Run, s.agentHealth.Run, s.findings.Run, s.serveMetrics, s.serveLocalAdmins, s.serveRemoteAdmins,
		s.Reloader.reloadOnHangup,
	)
	if s.publisher != nil {
		all = append(all, s.publisher.Run)
	}
	if s.signer != nil {
		all = append(all, s.signer.Run)
	}
	if s.secrets != nil {
		all = append(all, s.secrets.Run)
	}
	if s.certificates != nil {
		all = append(all, s.certificates.Run, s.certIssuer.Run)
	}
	if s.naming != nil {
		all = append(all, s.naming.Run)
	}
	all = slices.Concat(all, s.restarts.components, s.services.Components)
	for _, cluster := range s.clusters {
		all = append(all, cluster.Run)
	}
	for _, recorder := range s.events {
		all = append(all, recorder.Run)
	}
	if s.state.settings.Storage.store.Shared() {
		all = append(all, s.handover.Run, s.lag.Run, s.sharedConfig.Run)
	}
	return all
}

// stateComponents lists what maintains the state, the logs and the keys.
func stateComponents(s *replicaState) []Component {
	rootsFile := adminapi.RootsFile{ // a new replica lacks roots.pem, and a rotation changes it
		Path: s.settings.Storage.RootsFile(), Logger: s.logger, Changed: s.authority.NextDocument,
		Bundle: func() (*trust.Bundle, error) { return s.authority.Document().Bundle(s.domain) },
		Pin:    func() string { return s.authority.Document().ServerPin(s.domain) },
		Write:  func() error { return s.settings.Storage.WriteRoots(s.authority.Document()) },
	}
	all := []Component{
		s.authority.Run,
		func(ctx context.Context) error { return s.authority.Watch(ctx, s.statusRecords.Wake) },
		s.statusRecords.Run, s.rows.Run, s.clock.Run, s.logs.Run,
		func(ctx context.Context) error { return retryAuditLog(ctx, s.log, s.logger) },
		s.health.Run,
		func(ctx context.Context) error {
			sources.AwaitIssuer(ctx, s.authority)
			return s.certificate.Run(ctx)
		},
		rootsFile.Run,
	}
	if s.parent != nil {
		all = append(all, s.parent.Run)
	}
	if s.issuance != nil {
		all = append(all, s.issuance.Run)
	}
	return all
}

// Run serves on the listeners until stopCtx is canceled. It calls started, if not nil, when the server first becomes
// ready. During shutdown /readyz fails, and everything that requests need keeps running until the last one is answered.
func (s *Server) Run(stopCtx context.Context, started func()) error {
	// Background work reports through the log, not to the terminal of the command that started the server. It outlives
	// stopCtx: its context is canceled only once the listeners have answered their last request.
	background, stopBackground := context.WithCancel(notice.With(context.WithoutCancel(stopCtx), "", nil))
	defer stopBackground()
	if err := s.state.authority.Serve(background); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(background)
	serving, stop := context.WithCancel(ctx) // until told to stop, or until something else fails
	defer stop()
	defer context.AfterFunc(stopCtx, stop)()
	for _, run := range s.components() {
		g.Go(func() error { return run(s.tasks.In(ctx)) })
	}
	g.Go(func() error {
		if err := s.listeners.writeAddrFile(); err != nil {
			return err
		}
		s.readiness.watch(serving, s.listeners.issuance.Addr(), s.listeners.metrics.Addr(), started)
		return nil
	})
	g.Go(func() error {
		defer stopBackground()
		frontends, serving := errgroup.WithContext(serving)
		frontends.Go(func() error {
			return s.readiness.serveUntilRetired(serving, s.listeners.issuance, s.state.settings.State)
		})
		for _, run := range s.services.Frontends {
			frontends.Go(func() error { return run(serving) })
		}
		return frontends.Wait()
	})
	return g.Wait()
}

// serveMetrics serves the metrics and the health endpoints, and records when the metrics are read.
func (s *Server) serveMetrics(ctx context.Context) error {
	metrics := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		s.examiner.scraped.Store(time.Now().Unix())
		return s.state.registry.Gather()
	})
	return process.HTTP{Metrics: metrics, Ready: s.readiness.readyToServe}.Run(ctx, s.listeners.metrics)
}

func (s *Server) serveLocalAdmins(ctx context.Context) error {
	return access.Serve(ctx, s.listeners.admin, s.adminAPI, s.access.guard.Options()...)
}

func (s *Server) serveRemoteAdmins(ctx context.Context) error {
	return s.access.serve(ctx, s.adminAPI, s.onDemand.ForAdmin)
}
