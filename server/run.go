package server

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/process"
)

// component runs from the server's start until its last request is answered. An error stops the server.
type component func(context.Context) error

// components lists everything that runs beside the issuance listeners. What is not configured returns at once.
func (s *Server) components() []component {
	all := []component{
		// The state, the logs and the keys.
		s.authority.Run, s.watchStore, s.statusRecords.Run, s.rows.Run, s.replicas.Run, s.formats.Run, s.watchClock,
		s.logs.Run, s.retryAuditLog, s.health.Run, s.parent.Run, s.renewOwn, s.rootsFile().Run,
		// Rotation.
		s.rotation.Run, s.bundleKeys.Run, s.jwt.Run,
		// Roots and CRLs, for agents and for other CAs.
		s.distributor.Run, s.publisher.Run, s.federation.Run, s.following.Run, s.downstream.Recorder.Run, s.follower.Run,
		// Issuance.
		s.machines.Run, s.names.Run, s.podIDs.Run, s.signer.Run, s.sampler.Run,
		// The mesh.
		s.naming.Run, s.policies.Run, s.mesh.Run, s.peers.Run,
		// Health and administration.
		s.workloads.Run, s.agentHealth.Run, s.findings.Run, s.serveMetrics, s.serveLocalAdmins, s.serveRemoteAdmins,
		s.reloadOnHangup,
	}
	for _, cluster := range s.clusters {
		all = append(all, cluster.Run)
	}
	for _, recorder := range s.events {
		all = append(all, recorder.Run)
	}
	if s.issuance != nil {
		all = append(all, s.issuance.Run)
	}
	if s.settings.stateStore.Shared() {
		all = append(all, s.handover.Run, s.lag.Run, s.sharedConfig.Run)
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
	if err := s.authority.Serve(background); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(background)
	serving, stop := context.WithCancel(ctx) // until told to stop, or until something else fails
	defer stop()
	defer context.AfterFunc(stopCtx, stop)()
	context.AfterFunc(serving, s.peers.Drain)
	for _, run := range s.components() {
		g.Go(func() error { return run(s.tasks.In(ctx)) })
	}
	g.Go(func() error {
		if err := s.writeAddrFile(); err != nil {
			return err
		}
		s.watchReadiness(serving, started)
		return nil
	})
	g.Go(func() error {
		defer stopBackground()
		listeners, serving := errgroup.WithContext(serving)
		listeners.Go(func() error { return s.serveUntilRetired(serving) })
		listeners.Go(func() error { return s.proxies.Run(serving) })
		return listeners.Wait()
	})
	return g.Wait()
}

// serveMetrics serves the metrics and the health endpoints, and records when the metrics are read.
func (s *Server) serveMetrics(ctx context.Context) error {
	metrics := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		s.scraped.Store(time.Now().Unix())
		return s.registry.Gather()
	})
	return process.HTTP{Metrics: metrics, Ready: s.readyToServe}.Run(ctx, s.metrics)
}

func (s *Server) serveLocalAdmins(ctx context.Context) error {
	return access.Serve(ctx, s.admin, s.adminAPI, s.access.guard.Options()...)
}

// writeAddrFile writes the addresses that the server listens on, if addrFile is set.
func (s *Server) writeAddrFile() error {
	var addrs string
	for _, l := range s.listeners {
		addrs += l.AddrLine()
	}
	addrs += fmt.Sprintf("listen=%s\nmetrics=%s\n", s.listener.Addr(), s.metrics.Addr())
	return process.WriteAddrFile(s.settings.AddrFile, addrs)
}
