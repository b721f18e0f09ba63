package access

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Scopes lets a caller that lacks the role for an RPC call it anyway, confined to the scopes that the caller manages.
type Scopes interface {
	// Covers reports whether a unary RPC can be confined.
	Covers(method string) bool
	// Call runs an RPC that Covers accepts, within the caller's scopes. It refuses with the code PermissionDenied.
	Call(ctx context.Context, method string, request any, handle grpc.UnaryHandler) (any, error)
}

// confineKey is the context key of an interceptor that runs after the request is decoded. Scopes need the request, but
// the guard's own interceptor runs before it is read.
type confineKey struct{}

// confine is the interceptor under confineKey. It passes the call to the scopes, and audits a refusal.
func (g *Guard) confine(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	response, err := g.scopes.Call(ctx, info.FullMethod, request, handle)
	if from, ok := peer.FromContext(ctx); ok && status.Code(err) == codes.PermissionDenied {
		caller, _ := CallerOf(ctx)
		refusal := &Refusal{Reason: ReasonScope, Actor: caller.Name, Message: status.Convert(err).Message()}
		g.refusals.record(refusal, info.FullMethod, from.Addr)
	}
	return response, err
}

// confining is a grpc.ServiceRegistrar that connects the handlers of unary RPCs to the guard.
type confining struct{ server grpc.ServiceRegistrar }

// RegisterService wraps each unary handler, so that it stores its request under requestKey, and runs the interceptor
// under confineKey if the guard has set one.
func (r confining) RegisterService(desc *grpc.ServiceDesc, implementation any) {
	wrapped := *desc
	wrapped.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		wrapped.Methods[i].Handler = func(
			service any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor, // always nil
		) (any, error) {
			second, _ := ctx.Value(confineKey{}).(grpc.UnaryServerInterceptor)
			return m.Handler(service, ctx, func(request any) error {
				if kept, ok := ctx.Value(requestKey{}).(*any); ok {
					*kept = request
				}
				return decode(request)
			}, second)
		}
	}
	r.server.RegisterService(&wrapped, implementation)
}
