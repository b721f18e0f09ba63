package access

import (
	"context"
	"crypto/x509"
	"errors"

	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/roles"
)

// Caller is an authenticated caller of the admin API.
type Caller struct {
	Name string // the actor in the audit log
	Role roles.Role
	// Scopes names the scopes that it manages. A viewer may have some too.
	Scopes []string
}

type callerKey struct{}

// WithCaller returns a context that carries the caller of an RPC.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller that the interceptor admitted.
func CallerOf(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// Peer is the client of a call over TLS.
type Peer struct {
	// Chain is the client's certificate chain, leaf first, or empty. The handshake has proved that the client has the
	// leaf's key, and nothing else: an Authenticator must verify the chain.
	Chain    []*x509.Certificate
	Metadata metadata.MD
}

// Authenticator identifies the client of a call over TLS. It runs on every call.
type Authenticator interface {
	// Authenticate returns ErrNoCredential if the peer has no credential of this kind, so that the next Authenticator
	// is tried. Any other error refuses the call; a *Refusal gives the reason. A known caller without a role is
	// returned with the zero Role.
	Authenticate(ctx context.Context, p Peer) (Caller, error)
}

// ErrNoCredential means that a peer has no credential of the kind that an Authenticator checks.
var ErrNoCredential = errors.New("no credential")

// Refusal is an Authenticator's reason to refuse a call.
type Refusal struct {
	Reason    string // stable and from a small set, such as "expired"; for the audit log and metrics
	Actor     string // the caller's name, only if it is verified
	Message   string // sent to the caller: the cause and the remedy
	Temporary bool   // the credential could not be checked, so a retry may succeed
}

// Error returns the message.
func (r *Refusal) Error() string { return r.Message }
