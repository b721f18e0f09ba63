package adminapi

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
)

// Service implements chancery.v1.Admin and chancery.v1.Sealing. It handles the RPCs about the authority document
// itself, and delegates the others to the component that has the data.
type Service struct {
	chanceryv1.UnimplementedSealingServer
	*distribute.Admin // for Revoke, Restore, ListRevocations and ListServed
	*Rotations        // for PlanRotation, StartRotation, GetRotation and ChangeRotation
	*Replicas         // for ListReplicas and ForgetReplica

	Naming     *namingserver.Controller // nil if not configured
	Policies   Policies                 // nil unless an extension serves them
	Federation *federation.Controller
	Authority  *authority.Manager
	Log        *audit.Log
	Report     *Reporter
	Export     func(context.Context) ([]byte, error) // see Exporter
	Reseal     func(context.Context) (remaining []string, err error)

	// More holds further services for the admin socket, with their implementations.
	More map[*grpc.ServiceDesc]any
}

// Policies answers the RPCs of chancery.v1.Admin that are about policies. The CA has none of its own.
type Policies interface {
	ListPolicies(context.Context, *chanceryv1.ListPoliciesRequest) (*chanceryv1.ListPoliciesResponse, error)
	ExportPolicies(context.Context, *chanceryv1.ExportPoliciesRequest) (*chanceryv1.ExportPoliciesResponse, error)
}

var errNoPolicies = status.Error(codes.FailedPrecondition,
	"policies are not enabled: the server's config has no `policy`")

// Register registers the services in More.
func (s Service) Register(r grpc.ServiceRegistrar) {
	for desc, implementation := range s.More {
		r.RegisterService(desc, implementation)
	}
}

var (
	_ chanceryv1.AdminServer   = Service{}
	_ chanceryv1.SealingServer = Service{}
)

// ShowNaming returns the identities that may serve a service.
func (s Service) ShowNaming(
	ctx context.Context, q *chanceryv1.ShowNamingRequest,
) (*chanceryv1.ShowNamingResponse, error) {
	if s.Naming == nil {
		return nil, namingserver.ErrNotConfigured
	}
	return s.Naming.ShowNaming(ctx, q)
}

// ListPolicies returns the status of each policy.
func (s Service) ListPolicies(
	ctx context.Context, q *chanceryv1.ListPoliciesRequest,
) (*chanceryv1.ListPoliciesResponse, error) {
	if s.Policies == nil {
		return nil, errNoPolicies
	}
	return s.Policies.ListPolicies(ctx, q)
}

// ExportPolicies returns the policy objects and workloads.
func (s Service) ExportPolicies(
	ctx context.Context, q *chanceryv1.ExportPoliciesRequest,
) (*chanceryv1.ExportPoliciesResponse, error) {
	if s.Policies == nil {
		return nil, errNoPolicies
	}
	return s.Policies.ExportPolicies(ctx, q)
}

// ListTrust shows the trust domains whose roots are known.
func (s Service) ListTrust(ctx context.Context, q *chanceryv1.ListTrustRequest) (*chanceryv1.ListTrustResponse, error) {
	return s.Federation.ListTrust(ctx, q)
}

// ImportTrust stores or removes a federated bundle.
func (s Service) ImportTrust(
	ctx context.Context, q *chanceryv1.ImportTrustRequest,
) (*chanceryv1.ImportTrustResponse, error) {
	return s.Federation.ImportTrust(ctx, q)
}

// RefreshTrust fetches federated bundles now.
func (s Service) RefreshTrust(
	ctx context.Context, q *chanceryv1.RefreshTrustRequest,
) (*chanceryv1.RefreshTrustResponse, error) {
	return s.Federation.RefreshTrust(ctx, q)
}
