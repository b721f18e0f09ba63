package server

import (
	"context"
	"sync/atomic"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// adminAccess decides who may call the admin API, and serves it over TLS.
type adminAccess struct {
	settings *remote.Settings
	svids    *remote.SVIDs
	guard    *access.Guard
	scopes   *scope.Enforcer
	service  *remote.Service
	listener atomic.Pointer[remote.Listener] // nil until the config needs one
	listens  chan struct{}                   // closed once there is one
	endorse  endorsement.Func
}

// parseRemote validates the keys that say who may call the admin API over TLS, and where. parseScopes must have run.
func (s *Settings) parseRemote() (err error) {
	if _, err := s.adminCluster(); err != nil {
		return err
	}
	s.remote, err = remote.Parse(remote.Config{
		Admins: s.Admins, Viewers: s.Viewers, AdminListen: s.AdminListen, Listen: s.Listen,
		Others: s.KubernetesAdmins != nil, Scopes: s.scopes.ByID(),
	})
	return err
}

// ownClusters names the cluster that the server runs in, and the one whose users are admins.
func (s *Settings) ownClusters() (names []string) {
	for _, c := range s.Clusters {
		if c.InCluster {
			names = append(names, c.Name)
		}
	}
	if s.KubernetesAdmins != nil {
		c, _ := s.clusters.WithServer("", s.KubernetesAdmins.Cluster) // parseRemote has checked it
		names = append(names, c.Name)
	}
	return names
}

// openAccess creates the authenticators and the guard of the admin API. It opens no listener.
func (s *Server) openAccess(d *distribute.Distributor) (*adminAccess, error) {
	c := s.settings
	svids := &remote.SVIDs{
		Settings: func() *remote.Settings { return s.current().remote },
		Domain:   c.domain, Document: s.authority.Document, Revocations: d.Revoked,
		Tainted: d.Tainted, OwnIssuer: d.OwnIssuer, OwnClusters: c.ownClusters(),
	}
	svids.Warn(s.logger)
	authenticators, err := s.authenticators(svids)
	if err != nil {
		return nil, err
	}
	a := &adminAccess{settings: c.remote, svids: svids, endorse: d.Endorse, listens: make(chan struct{})}
	a.scopes = &scope.Enforcer{Set: s.scopes, Rows: s.rows, Domain: c.domain} // serveScopes completes it
	a.guard = access.NewGuard(access.GuardConfig{
		Authenticators: authenticators, Scopes: a.scopes, Log: s.log, Logger: s.logger, Metrics: s.registry,
		Replica: s.authority,
	})
	a.service, err = remote.NewService(remote.ServiceConfig{
		SVIDs: svids, Profile: c.Profile, Workloads: c.profile, Authority: s.authority, Ledger: d.Consumers(),
		Replica: c.stateStore.Replica(), Log: s.log, ActorOf: access.ActorOf,
	})
	return a, err
}

// Listen opens the admin API's TLS listener, if the settings at the start need one. A reload may open it later.
func (a *adminAccess) Listen() error { return a.listen(a.settings) }

// listen opens the listener if the settings need one, unless it is open.
func (a *adminAccess) listen(s *remote.Settings) error {
	if a.listener.Load() != nil {
		return nil
	}
	l, err := remote.Listen(s, a.endorse)
	if l != nil {
		a.listener.Store(l)
		close(a.listens)
	}
	return err
}

// serveRemoteAdmins serves the admin API over TLS once it has a listener, until ctx is canceled.
func (s *Server) serveRemoteAdmins(ctx context.Context) error {
	if !clock.Await(ctx, s.access.listens) {
		return nil
	}
	return s.access.listener.Load().Serve(ctx, s.adminAPI, s.access.guard, s.onDemand.ForAdmin)
}

// AddrLine returns the listener's line for the address file.
func (a *adminAccess) AddrLine() string { return a.listener.Load().AddrLine() }

// Close closes the listener, if there is one.
func (a *adminAccess) Close() { a.listener.Load().Close() }
