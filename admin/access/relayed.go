package access

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
)

// relayedKey is the context key of a caller that another replica has authenticated.
type relayedKey struct{}

// Relayed runs the read-only calls that other replicas pass on. They go through the guard like any other call.
type Relayed struct {
	guard    *Guard
	handlers map[string]func(grpc.ServerStream) error // by the full name of the RPC
}

// NewRelayed returns the handlers of an admin service.
func NewRelayed(g *Guard, admin chanceryv1.AdminServer) *Relayed {
	r := &Relayed{g, map[string]func(grpc.ServerStream) error{}}
	register(confining{r}, admin)
	return r
}

// RegisterService stores a handler for each RPC of a service. The handler runs the RPC behind the guard, and treats a
// unary RPC as a stream with one request and one response.
func (r *Relayed) RegisterService(desc *grpc.ServiceDesc, service any) {
	for _, m := range desc.Methods {
		info := &grpc.UnaryServerInfo{FullMethod: "/" + desc.ServiceName + "/" + m.MethodName}
		r.handlers[info.FullMethod] = func(stream grpc.ServerStream) error {
			response, err := r.guard.unary(stream.Context(), nil, info, func(ctx context.Context, _ any) (any, error) {
				return m.Handler(service, ctx, stream.RecvMsg, nil)
			})
			if err != nil {
				return err
			}
			return stream.SendMsg(response)
		}
	}
	for _, s := range desc.Streams {
		info := &grpc.StreamServerInfo{FullMethod: "/" + desc.ServiceName + "/" + s.StreamName}
		r.handlers[info.FullMethod] = func(stream grpc.ServerStream) error {
			return r.guard.stream(service, stream, info, s.Handler)
		}
	}
}

// Serve runs one RPC for a caller. The stream must come from an authenticated replica.
func (r *Relayed) Serve(caller Caller, method string, stream grpc.ServerStream) error {
	handle := r.handlers[method]
	if handle == nil || !roles.Relayed(method) {
		return status.Errorf(codes.PermissionDenied, "replicas do not relay %.100q", method)
	}
	ctx := context.WithValue(stream.Context(), relayedKey{}, caller)
	return handle(admittedStream{stream, ctx, ctx.Err, new(any)})
}
