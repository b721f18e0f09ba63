package meshserver

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/policyserver"
)

// policyAdmin answers the admin RPCs about policies.
type policyAdmin struct {
	*policyserver.Admin
	addCheckInput func(cluster string, to *policyserver.CheckInput) // adds the registry's part; nil without `mesh`
}

// ExportPolicies returns the policy objects and workloads, or the input of `chancery policy check`.
func (a policyAdmin) ExportPolicies(
	ctx context.Context, q *chanceryv1.ExportPoliciesRequest,
) (*chanceryv1.ExportPoliciesResponse, error) {
	if q.GetWantCheckInput() {
		return a.ExportCheckInput(ctx, a.addCheckInput)
	}
	return a.Admin.ExportPolicies(ctx, q)
}

var errNoMesh = status.Error(codes.FailedPrecondition, "the mesh is not enabled: the server's config has no `mesh`")

// noMesh refuses the RPCs of chancery.v1.Mesh and chancery.v1.Traffic for a server without `mesh`.
type noMesh struct {
	chanceryv1.UnsafeMeshServer
	adminv1.UnsafeTrafficServer
}

var (
	_ chanceryv1.MeshServer = noMesh{}
	_ adminv1.TrafficServer = noMesh{}
)

// GetMeshStatus returns errNoMesh.
func (noMesh) GetMeshStatus(
	context.Context, *chanceryv1.GetMeshStatusRequest,
) (*chanceryv1.GetMeshStatusResponse, error) {
	return nil, errNoMesh
}

// ExplainRoute returns errNoMesh.
func (noMesh) ExplainRoute(context.Context, *chanceryv1.ExplainRouteRequest) (*chanceryv1.ExplainRouteResponse, error) {
	return nil, errNoMesh
}

// GetExternalServices returns errNoMesh.
func (noMesh) GetExternalServices(
	context.Context, *chanceryv1.GetExternalServicesRequest,
) (*chanceryv1.GetExternalServicesResponse, error) {
	return nil, errNoMesh
}

// DescribeCall returns errNoMesh.
func (noMesh) DescribeCall(context.Context, *adminv1.DescribeCallRequest) (*adminv1.DescribeCallResponse, error) {
	return nil, errNoMesh
}
