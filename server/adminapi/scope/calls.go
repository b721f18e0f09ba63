package scope

import (
	"context"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/trust"
)

// Enforcer runs the calls of scoped admins, and confines each to the caller's scopes. It implements access.Scopes.
type Enforcer struct {
	Set    func() *Set
	Rows   *rows.Table
	Domain trust.Domain // any name of the CA
	// Plan is Operator.PlanRevocation, which limits the searches of the issuance log.
	Plan func(context.Context, *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error)
	// Rules has the further RPCs that the scoped role may call, by full method name. Optional.
	Rules map[string]Rule
}

// Rule runs an RPC of an extension through handle. It confines the request and the response to the caller's scope.
type Rule func(ctx context.Context, team Team, request any, handle grpc.UnaryHandler) (any, error)

// Team is the scope of a caller, as a Rule sees it.
type Team interface {
	HasNamespace(name string) bool
	HasID(id string) bool
	Paths() []string
}

// call is one call that needs the caller's scopes.
type call struct {
	*Enforcer
	*scope
	caller access.Caller
	handle grpc.UnaryHandler
}

// rules has the CA's RPCs that the scoped role may call. One that is missing here and in Enforcer.Rules is refused.
var rules = map[string]func(call, context.Context, any) (any, error){
	// They concern only the caller, or are public.
	"/chancery.v1.Access/WhoAmI":                  call.pass,
	"/chancery.v1.Access/RefreshAdminCertificate": call.pass,
	"/chancery.v1.Machines/GetCAPin":              call.pass,

	// They read and write only rows, through a transaction or Table.For.
	"/chancery.v1.Machines/CreateJoinToken":         call.pass,
	"/chancery.v1.Machines/ListJoinTokens":          call.pass,
	"/chancery.v1.Machines/DeleteJoinToken":         call.pass,
	"/chancery.v1.Machines/ListMachines":            call.pass,
	"/chancery.v1.Machines/EvictMachine":            call.pass,
	"/chancery.v1.Machines/AllowMachine":            call.pass,
	"/chancery.v1.Registrations/CreateRegistration": call.pass,
	"/chancery.v1.Registrations/ListRegistrations":  call.pass,
	"/chancery.v1.Registrations/UpdateRegistration": call.pass,
	"/chancery.v1.Registrations/DeleteRegistration": call.pass,
	"/chancery.v1.Registrations/ApplyRegistrations": call.pass,

	"/chancery.v1.Admin/Revoke":            call.revoke,
	"/chancery.v1.Admin/Restore":           call.restore,
	"/chancery.v1.Admin/ListRevocations":   call.listRevocations,
	"/chancery.v1.Operator/PlanRevocation": call.planRevocation,
	"/chancery.v1.Operator/DescribeServer": call.describeServer,

	// Their handlers use CheckRegistration and ShowsSVID.
	"/chancery.v1.Mint/MintSVID":             call.pass,
	"/chancery.v1.Inspection/ListIdentities": call.listIdentities,
	"/chancery.v1.Operator/ListSVIDs":        call.pass,

	"/chancery.v1.Admin/ListReplicas":         call.listReplicas,
	"/chancery.v1.Inspection/InspectWorkload": call.inspectWorkload,
	"/chancery.v1.Secrets/InspectCertificate": call.inspectCertificate,
}

// Covers reports whether the scoped role may call an RPC.
func (e *Enforcer) Covers(method string) bool { return rules[method] != nil || e.Rules[method] != nil }

// Call runs an RPC for which Covers is true through its rule. The context carries the caller's scope as a rows.Limit.
func (e *Enforcer) Call(ctx context.Context, method string, request any, handle grpc.UnaryHandler) (any, error) {
	caller, _ := access.CallerOf(ctx)
	s := e.Set().ofCaller(caller.Scopes)
	c := call{e, s, caller, handle}
	ctx = rows.WithLimit(ctx, s)
	if rule := rules[method]; rule != nil {
		return rule(c, ctx, request)
	}
	return e.Rules[method](ctx, c, request, handle)
}

// pass is the rule for an RPC whose request and response need no further check.
func (c call) pass(ctx context.Context, request any) (any, error) { return c.handle(ctx, request) }

// describeServer removes all from the response but what a command needs to ask every replica.
func (c call) describeServer(ctx context.Context, request any) (any, error) {
	response, err := c.handle(ctx, request)
	if err != nil {
		return nil, err
	}
	d := response.(*adminv1.ServerDescription)
	return &adminv1.ServerDescription{
		Replica: d.Replica, TrustDomain: d.TrustDomain, LogKey: d.LogKey, Replicas: d.Replicas, Scoped: true,
		Protocol: d.Protocol,
	}, nil
}
