package adminapi

import (
	"context"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/policyserver"
)

// Service implements chancery.v1.Admin and chancery.v1.Sealing. It handles the RPCs about the authority document
// itself, and delegates the others to the component that has the data.
type Service struct {
	chanceryv1.UnimplementedSealingServer
	*distribute.Distributor // for Revoke, Restore, ListRevocations and ListServed
	*Rotations              // for PlanRotation, StartRotation, GetRotation and ChangeRotation
	*Replicas               // for ListReplicas and ForgetReplica

	Naming     *namingserver.Controller // nil if not configured
	Policies   *policyserver.Controller // nil if not configured
	Mesh       *control.Controller      // nil if not configured
	Federation *federation.Controller
	Authority  *authority.Manager
	Log        *audit.Log
	Report     *Reporter
	Export     func(context.Context) ([]byte, error) // see Exporter
	Reseal     func(context.Context) (remaining []string, err error)

	// More holds further services for the admin socket, with their implementations.
	More map[*grpc.ServiceDesc]any
}

// Register registers chancery.v1.Traffic and the services in More.
func (s Service) Register(r grpc.ServiceRegistrar) {
	adminv1.RegisterTrafficServer(r, control.Traffic{
		Controller: s.Mesh, Subscribe: s.Policies.Subscribe().Subscribe, Notices: s.Policies.Coverage.Notifier(),
	})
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
	return s.Naming.ShowNaming(ctx, q)
}

// MeshServer returns the service chancery.v1.Mesh, which refuses calls if the mesh is not configured.
func (s Service) MeshServer() chanceryv1.MeshServer { return control.Service{Controller: s.Mesh} }

// ListPolicies returns the status of each policy.
func (s Service) ListPolicies(
	ctx context.Context, q *chanceryv1.ListPoliciesRequest,
) (*chanceryv1.ListPoliciesResponse, error) {
	return s.Policies.Admin.ListPolicies(ctx, q)
}

// ExportPolicies returns the policy objects and workloads.
func (s Service) ExportPolicies(
	ctx context.Context, q *chanceryv1.ExportPoliciesRequest,
) (*chanceryv1.ExportPoliciesResponse, error) {
	if q.GetWantCheckInput() {
		return s.Policies.Admin.ExportCheckInput(ctx, s.Mesh.Findings.AddCheckInput)
	}
	return s.Policies.Admin.ExportPolicies(ctx, q)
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
