// Package admin owns the answers of a running server to admins: it joins the desks of its parts, and answers itself what is
// about the authority document as a whole.
//
// It refuses to answer before who asks is known (decision D14), and, but for the status, before that is in the audit log.
package admin

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/internal/server/distribution"
	"github.com/chancery-project/chancery/internal/server/federating"
	"github.com/chancery-project/chancery/internal/server/naming"
	"github.com/chancery-project/chancery/internal/server/policies"
)

// Service answers admin calls.
type Service struct {
	chanceryv1.UnimplementedSealingServer
	distribution.Desk // answers what is about revocation and agents
	Rotations         *Rotations
	Naming            *naming.Desk         // nil without
	Policies          *policies.Controller // nil without
	Federation        *federating.Desk
	Authority         *authority.Keeper
	Log               *audit.Log
	Report            *Reporter
	Replicas          *Replicas
	Export            func(context.Context) ([]byte, error) // see Exporter
	Reseal            func(context.Context) (remaining []string, err error)
}

// ListReplicas returns the servers on the store.
func (s Service) ListReplicas(ctx context.Context, q *chanceryv1.ListReplicasRequest) (*chanceryv1.ListReplicasResponse, error) {
	return s.Replicas.List(ctx, q)
}

// ForgetReplica declares one of them dead.
func (s Service) ForgetReplica(ctx context.Context, q *chanceryv1.ForgetReplicaRequest) (*chanceryv1.ForgetReplicaResponse, error) {
	return s.Replicas.Forget(ctx, q)
}

// PlanRotation says what a rotation would do.
func (s Service) PlanRotation(ctx context.Context, q *chanceryv1.StartRotationRequest) (*chanceryv1.PlanRotationResponse, error) {
	return s.Rotations.PlanRotation(ctx, q)
}

// StartRotation starts one.
func (s Service) StartRotation(ctx context.Context, q *chanceryv1.StartRotationRequest) (*chanceryv1.RotationStatus, error) {
	return s.Rotations.StartRotation(ctx, q)
}

// GetRotation shows the one under way.
func (s Service) GetRotation(ctx context.Context, q *chanceryv1.GetRotationRequest) (*chanceryv1.RotationStatus, error) {
	return s.Rotations.GetRotation(ctx, q)
}

// ChangeRotation changes it.
func (s Service) ChangeRotation(ctx context.Context, q *chanceryv1.ChangeRotationRequest) (*chanceryv1.RotationStatus, error) {
	return s.Rotations.ChangeRotation(ctx, q)
}

// ShowNaming says who may serve a service.
func (s Service) ShowNaming(ctx context.Context, q *chanceryv1.ShowNamingRequest) (*chanceryv1.ShowNamingResponse, error) {
	return s.Naming.ShowNaming(ctx, q)
}

// ListPolicies says what became of policies.
func (s Service) ListPolicies(ctx context.Context, q *chanceryv1.ListPoliciesRequest) (*chanceryv1.ListPoliciesResponse, error) {
	return s.Policies.ListPolicies(ctx, q)
}

// ExportPolicies returns them.
func (s Service) ExportPolicies(ctx context.Context, q *chanceryv1.ExportPoliciesRequest) (*chanceryv1.ExportPoliciesResponse, error) {
	return s.Policies.ExportPolicies(ctx, q)
}

// ListTrust shows the trust domains whose roots are known.
func (s Service) ListTrust(ctx context.Context, q *chanceryv1.ListTrustRequest) (*chanceryv1.ListTrustResponse, error) {
	return s.Federation.ListTrust(ctx, q)
}

// ImportTrust takes a foreign one's bundle, or forgets one.
func (s Service) ImportTrust(ctx context.Context, q *chanceryv1.ImportTrustRequest) (*chanceryv1.ImportTrustResponse, error) {
	return s.Federation.ImportTrust(ctx, q)
}

// RefreshTrust fetches it.
func (s Service) RefreshTrust(ctx context.Context, q *chanceryv1.RefreshTrustRequest) (*chanceryv1.RefreshTrustResponse, error) {
	return s.Federation.RefreshTrust(ctx, q)
}
