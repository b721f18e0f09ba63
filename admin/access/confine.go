package access

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Scopes confines the calls for which a caller's role is not enough to the caller's scopes.
type Scopes interface {
	// Covers reports whether a unary RPC can be confined.
	Covers(method string) bool
	// Call runs such an RPC. It refuses with the code PermissionDenied.
	Call(ctx context.Context, method string, request any, handle grpc.UnaryHandler) (any, error)
}

// confineKey is the context key of a call's second interceptor. The guard runs before the request is read, and scopes
// need the request.
type confineKey struct{}

// confine is that second interceptor.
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

// confining registers services so that each unary call runs its second interceptor, if it has one, and so
// that the guard learns of its request.
type confining struct{ server grpc.ServiceRegistrar }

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
