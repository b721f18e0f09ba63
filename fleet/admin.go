package fleet

import (
	"context"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/trust"
)

// adminService serves the Downstream admin API.
type adminService struct {
	adminv1.UnimplementedDownstreamServer
	domain     trust.Domain
	authority  *authority.Manager
	recordRead access.RecordReadFunc
	clusters   *Clusters
	commands   *Commands
	follower   *Follower
}

// ListDownstream lists the downstream servers, and describes this CA's connection to its own parent.
func (s adminService) ListDownstream(
	ctx context.Context, _ *adminv1.ListDownstreamRequest,
) (*adminv1.ListDownstreamResponse, error) {
	if err := access.RecordedRead(ctx, access.ActorOf, s.recordRead, "downstream list"); err != nil {
		return nil, err
	}
	a := s.authority
	doc := a.Document()
	clusters := s.clusters.List()
	for _, c := range clusters {
		c.DocumentVersion = doc.Version
	}
	return &adminv1.ListDownstreamResponse{
		Clusters: clusters, Replica: a.LogID(), Replicas: uint32(len(a.Document().Live())),
		Parent: s.follower.connection(), Defaults: defaultsOf(doc, doc.Of(s.domain)),
	}, nil
}

// ForgetDownstream calls Forget in the name of the caller.
func (s adminService) ForgetDownstream(
	ctx context.Context, q *adminv1.ChangeDownstreamRequest,
) (*adminv1.DownstreamCluster, error) {
	return asCaller(ctx, s.commands.Forget, q.GetName())
}

// AllowDownstream calls Allow in the name of the caller.
func (s adminService) AllowDownstream(
	ctx context.Context, q *adminv1.ChangeDownstreamRequest,
) (*adminv1.DownstreamCluster, error) {
	return asCaller(ctx, s.commands.Allow, q.GetName())
}

// AddDownstream calls Add in the name of the caller.
func (s adminService) AddDownstream(
	ctx context.Context, q *adminv1.AddDownstreamRequest,
) (*adminv1.AddDownstreamResponse, error) {
	return asCaller(ctx, s.commands.Add, q)
}

// SetDownstream calls Set in the name of the caller.
func (s adminService) SetDownstream(
	ctx context.Context, q *adminv1.SetDownstreamRequest,
) (*adminv1.DownstreamCluster, error) {
	return asCaller(ctx, s.commands.Set, q)
}

// SetFleetDefaults calls SetDefaults in the name of the caller.
func (s adminService) SetFleetDefaults(
	ctx context.Context, q *adminv1.SetFleetDefaultsRequest,
) (*adminv1.FleetDefaults, error) {
	return asCaller(ctx, s.commands.SetDefaults, q)
}

// asCaller makes a change in the name of the admin who called.
func asCaller[Q, R any](ctx context.Context, change func(context.Context, string, Q) (*R, error), q Q) (*R, error) {
	actor, err := access.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	return change(ctx, actor, q)
}
