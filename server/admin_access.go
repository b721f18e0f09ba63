package server

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/kubeauth"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/trust"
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

// openAccess creates the authenticators and the guard of the admin API. It opens no listener.
func openAccess(s *replicaState, d *distribute.Distributor, all []*clusters.Cluster) (*adminAccess, error) {
	c := s.settings
	svids := &remote.SVIDs{
		Settings: func() *remote.Settings { return s.current.Load().admins.remote },
		Domain:   s.domain, Document: s.authority.Document, Revocations: d.Revoked,
		Tainted: d.Tainted, OwnIssuer: d.OwnIssuer, OwnClusters: c.admins.ownClusters,
	}
	svids.Warn(s.logger)
	scopes := func() *scope.Set { return s.current.Load().admins.scopes }
	authenticators, err := adminAuthenticators(svids, c.admins.cluster, all, scopes)
	if err != nil {
		return nil, err
	}
	a := &adminAccess{settings: c.admins.remote, svids: svids, endorse: d.Endorse, listens: make(chan struct{})}
	a.scopes = &scope.Enforcer{Set: scopes, Rows: s.rows, Domain: s.domain} // assembleAdmin completes it
	a.guard = access.NewGuard(access.GuardConfig{
		Authenticators: authenticators, Scopes: a.scopes, Log: s.log, Logger: s.logger, Metrics: s.registry,
		Replica: s.authority,
	})
	a.service, err = remote.NewService(remote.ServiceConfig{
		SVIDs: svids, Profile: c.Profile, Workloads: c.profile, Authority: s.authority, Ledger: d.Consumers(),
		Replica: c.Storage.store.Replica(), Log: s.log, ActorOf: access.ActorOf,
	})
	return a, err
}

// adminAuthenticators returns svids and, unless cluster is nil, the authenticator of that cluster's users.
func adminAuthenticators(
	svids access.Authenticator, cluster *clusters.Config, all []*clusters.Cluster, scopes func() *scope.Set,
) ([]access.Authenticator, error) {
	if cluster == nil {
		return []access.Authenticator{svids}, nil
	}
	api, err := clusters.PodWatches(all).API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("kubernetesAdmins: %w", err)
	}
	users := kubeauth.New(api)
	users.ScopesOf = func(user string, groups []string) []string { return scopes().OfUser(user, groups) }
	return []access.Authenticator{svids, users}, nil
}

// Listen opens the admin API's TLS listener, if the settings at the start need one. A reload may open it later.
func (a *adminAccess) Listen() error { return a.listen(a.settings) }

// listen opens the listener if the settings need one, unless it is open.
func (a *adminAccess) listen(s *remote.Settings) error {
	if s.Listen == "" || a.listener.Load() != nil {
		return nil
	}
	l, err := remote.Listen(s, a.endorse)
	if err != nil {
		return err
	}
	a.listener.Store(l)
	close(a.listens)
	return nil
}

// serve serves the admin API over TLS once it has a listener, until ctx is canceled.
func (a *adminAccess) serve(ctx context.Context, api adminapi.Service, own func(trust.Domain) *trust.Identity) error {
	if !clock.Await(ctx, a.listens) {
		return nil
	}
	return a.listener.Load().Serve(ctx, api, a.guard, own)
}

// AddrLine returns the listener's line for the address file, if there is a listener.
func (a *adminAccess) AddrLine() string {
	if l := a.listener.Load(); l != nil {
		return l.AddrLine()
	}
	return ""
}

// Close closes the listener, if there is one.
func (a *adminAccess) Close() {
	if l := a.listener.Load(); l != nil {
		l.Close()
	}
}
