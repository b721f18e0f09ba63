package access

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/socket"
)

// The reasons for which a Guard itself refuses a call. Authenticators add their own.
const (
	ReasonNoCredential = "admin_no_credential"
	ReasonCredential   = "admin_bad_credential"
	ReasonNoRole       = "admin_no_role"
	ReasonViewer       = "admin_viewer"
	ReasonScope        = "admin_scope"
	ReasonUnknownRPC   = "admin_unknown_rpc"
	ReasonUnixUser     = "admin_unix_user"
)

// Replica knows whether this server's answers may come from an old state. *replica.Replica implements it.
type Replica interface {
	ReplicaName() string
	// Fresh returns when the store last confirmed the state, and an error if that is too long ago.
	Fresh() (time.Time, error)
}

// GuardConfig configures a Guard.
type GuardConfig struct {
	Authenticators []Authenticator // for calls over TLS, tried in order
	Scopes         Scopes          // may be nil; works only on a server from NewServer
	Log            *audit.Log
	Logger         *slog.Logger
	Metrics        prometheus.Registerer
	Replica        Replica // optional
}

// Guard is the interceptor of the admin API, on the socket and over TLS. It authenticates each call, checks the role
// that the RPC needs, audits refusals, and puts the caller in the context. It ends a stream whose caller loses access.
type Guard struct {
	authenticators []Authenticator
	scopes         Scopes
	log            *audit.Log
	logger         *slog.Logger
	refusals       *refusalLog
	reads          *limits.Rate[string] // of viewers
	replica        Replica
}

// NewGuard returns a guard.
func NewGuard(c GuardConfig) *Guard {
	return &Guard{
		authenticators: c.Authenticators, log: c.Log, logger: c.Logger, refusals: newRefusalLog(c.Log, c.Metrics),
		reads: newReadBudget(c.Log), scopes: c.Scopes, replica: c.Replica,
	}
}

// Options returns the options that put a gRPC server behind the guard.
func (g *Guard) Options() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(g.unary), grpc.ChainStreamInterceptor(g.stream)}
}

// unary admits a unary call, runs it and audits its outcome. Notices for the user go into the call's trailer.
func (g *Guard) unary(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (response any, err error) {
	defer g.recovered(info.FullMethod, &err)
	if ctx, err = g.admit(ctx, info.FullMethod, g.scopes != nil && g.scopes.Covers(info.FullMethod)); err != nil {
		return nil, err
	}
	caller, _ := CallerOf(ctx)
	// A caller that lacks the role was admitted only because it has a scope.
	if need, _ := roles.RoleFor(info.FullMethod); caller.Role < need {
		ctx = context.WithValue(ctx, confineKey{}, grpc.UnaryServerInterceptor(g.confine))
	}
	tell := func(text string) {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(notice.Trailer, text)) // fails only if the call is over
	}
	ctx = context.WithValue(notice.With(ctx, caller.Name, tell), requestKey{}, &request)
	err = g.perform(ctx, info.FullMethod, &request, func(ctx context.Context) (err error) {
		response, err = handle(ctx, request)
		return err
	})
	// GetStatus needs no notice, because it reports an outdated state as a finding.
	if g.replica != nil && info.FullMethod != chanceryv1.Admin_GetStatus_FullMethodName {
		if confirmed, err := g.replica.Fresh(); err != nil {
			tell(fmt.Sprintf("The answers of replica %s may be outdated: the store last confirmed its state at %s.",
				g.replica.ReplicaName(), text.Time(confirmed)))
		}
	}
	return response, err
}

// recovered turns a panic into an Internal error, and must be deferred directly. Without it, a bug in a handler would
// let a viewer stop the server.
func (g *Guard) recovered(method string, err *error) {
	if p := recover(); p != nil {
		g.logger.Error("admin request handler panicked",
			"method", method, "reason", fmt.Sprint(p), "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal error; see the server's log")
	}
}

// admit authenticates a caller, checks its role, and returns a context that carries the caller. It audits a refusal. If
// the RPC is confinable, a caller that has a scope needs no further role.
func (g *Guard) admit(ctx context.Context, method string, confinable bool) (context.Context, error) {
	from, ok := peer.FromContext(ctx)
	if !ok {
		from = new(peer.Peer)
	}
	need, listed := roles.RoleFor(method)
	caller, refusal := g.identify(ctx, from)
	if refusal == nil && caller.Role >= roles.Scoped {
		limits.Authenticated(ctx, caller.Name)
	} else {
		limits.Refused(ctx) // also once a credential has expired or was revoked
	}
	allowed := caller.Role >= need || (confinable && len(caller.Scopes) > 0)
	code := codes.PermissionDenied
	switch {
	case refusal != nil && refusal.Temporary:
		code = codes.Unavailable
	case refusal != nil && refusal.Reason != ReasonUnixUser:
		code = codes.Unauthenticated
	case refusal != nil: // a Unix user who is identified, but may not use the socket
	case caller.Role < roles.Scoped:
		refusal = &Refusal{Reason: ReasonNoRole, Actor: caller.Name, Message: caller.Name +
			" is neither an admin nor a viewer of this server; ask an admin for a role (docs/operate/admin.md)"}
	case !listed:
		refusal = &Refusal{Reason: ReasonUnknownRPC, Actor: caller.Name, Message: "no role may call " + method}
	case !allowed && caller.Role == roles.Scoped:
		refusal = &Refusal{Reason: ReasonScope, Actor: caller.Name, Message: fmt.Sprintf(
			"%s manages only a scope, and %s needs the role %s", caller.Name, path.Base(method), need)}
	case !allowed:
		refusal = &Refusal{Reason: ReasonViewer, Actor: caller.Name, Message: fmt.Sprintf(
			"%s is a %s, and %s needs the role %s", caller.Name, caller.Role, path.Base(method), need)}
	// The audit records of such reads have a budget. Changes have none, because each one must be recorded.
	case caller.Role < roles.Admin && need == roles.Viewer:
		return WithCaller(context.WithValue(ctx, budgetKey{}, g.reads), caller), nil
	default:
		return WithCaller(ctx, caller), nil
	}
	if !refusal.Temporary || !errors.Is(ctx.Err(), context.Canceled) { // otherwise the caller has only hung up
		g.refusals.record(refusal, method, from.Addr)
	}
	return nil, status.Error(code, refusal.Message)
}

// identify returns the caller that a relaying replica has named, the Unix user on the socket, or the result of the
// first Authenticator that finds its kind of credential.
func (g *Guard) identify(ctx context.Context, from *peer.Peer) (Caller, *Refusal) {
	if caller, ok := ctx.Value(relayedKey{}).(Caller); ok {
		return caller, nil
	}
	info, overTLS := from.AuthInfo.(credentials.TLSInfo)
	if !overTLS {
		return SocketCaller(ctx)
	}
	md, _ := metadata.FromIncomingContext(ctx)
	for _, a := range g.authenticators {
		caller, err := a.Authenticate(ctx, Peer{Chain: info.State.PeerCertificates, Metadata: md})
		if refusal, ok := errors.AsType[*Refusal](err); ok {
			return Caller{}, refusal
		}
		switch {
		case err == nil:
			return caller, nil
		case !errors.Is(err, ErrNoCredential):
			return Caller{}, &Refusal{Reason: ReasonCredential, Message: status.Convert(err).Message(),
				Temporary: status.Code(err) == codes.Unavailable}
		}
	}
	return Caller{}, &Refusal{Reason: ReasonNoCredential,
		Message: "the call has no credential that this server accepts; see docs/operate/admin.md for how to get one"}
}

// SocketCaller identifies a caller on the admin socket. Root and the server's own user are admins.
func SocketCaller(ctx context.Context) (Caller, *Refusal) {
	p, ok := socket.PeerOf(ctx)
	if ok && (p.UID == 0 || int(p.UID) == os.Getuid()) {
		return Caller{Name: process.UserName(p.UID), Role: roles.Admin}, nil
	}
	refusal := &Refusal{Reason: ReasonUnixUser, Message: "only root and the server's own user may use the admin socket"}
	if ok {
		refusal.Actor = process.UserName(p.UID)
	}
	return Caller{}, refusal
}
