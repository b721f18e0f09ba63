package broker

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// SecurityHeader must be "true" on every request, to prevent server-side request forgery.
const SecurityHeader = "broker.spiffe.io"

// Reasons in google.rpc.ErrorInfo, in logs and in metrics. The standard defines those about workloads.
const (
	ReasonInvalidReference = "WORKLOAD_REFERENCE_INVALID"
	ReasonNotFound         = "WORKLOAD_NOT_FOUND"
	ReasonNotEntitled      = "WORKLOAD_NOT_ENTITLED"

	ReasonNoHeader        = "BROKER_HEADER_MISSING"
	ReasonUnauthenticated = "BROKER_UNAUTHENTICATED"
	ReasonNotListed       = "BROKER_NOT_LISTED"
	ReasonNotAttested     = "BROKER_NOT_ATTESTED"
	ReasonRevoked         = "BROKER_REVOKED"
	ReasonInvalidRequest  = "BROKER_REQUEST_INVALID"
	ReasonNotReady        = "AGENT_NOT_READY"
)

// Refusal is an error with a reason and a gRPC status. A Host may return one, to choose the answer itself.
type Refusal struct{ Reason, Message string }

func refuse(reason, format string, args ...any) *Refusal {
	return &Refusal{reason, fmt.Sprintf(format, args...)}
}

// Error returns the reason and the message.
func (r *Refusal) Error() string { return r.Reason + ": " + r.Message }

// GRPCStatus returns what the broker gets.
func (r *Refusal) GRPCStatus() *status.Status {
	code := codes.PermissionDenied
	domain := "chancery"
	switch r.Reason {
	case ReasonInvalidReference:
		code = codes.InvalidArgument
		domain = "spiffe.io"
	case ReasonNotFound:
		code = codes.NotFound
		domain = "spiffe.io"
	case ReasonNotEntitled:
		domain = "spiffe.io"
	case ReasonNoHeader, ReasonInvalidRequest:
		code = codes.InvalidArgument
	case ReasonUnauthenticated:
		code = codes.Unauthenticated
	case ReasonNotReady:
		code = codes.Unavailable
	}
	st := status.New(code, r.Error())
	if detailed, err := st.WithDetails(&errdetails.ErrorInfo{Reason: r.Reason, Domain: domain}); err == nil {
		return detailed
	}
	return st
}

// caller is the broker behind one call.
type caller struct {
	peer socket.Peer
	leaf *x509.Certificate
	id   trust.ID
	self *Workload // the broker's own process, as the host has attested it

	resolved bool // its reference named an existing workload
}

type callerKey struct{}

func (s *Server) admitUnary(
	ctx context.Context, q any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler,
) (r any, err error) {
	err = s.admit(ctx, func(ctx context.Context) (err error) {
		r, err = next(ctx, q)
		return err
	})
	return r, err
}

func (s *Server) admitStream(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return s.admit(ss.Context(), func(ctx context.Context) error { return next(srv, withContext{ss, ctx}) })
}

type withContext struct {
	grpc.ServerStream
	ctx context.Context
}

func (s withContext) Context() context.Context { return s.ctx }

// admit runs a call of an authorized broker, before its request is read. It logs and counts every refusal.
func (s *Server) admit(ctx context.Context, call func(context.Context) error) error {
	c := new(caller)
	err := s.identify(ctx, c)
	if err == nil {
		socket.Attested(ctx)
		err = call(context.WithValue(ctx, callerKey{}, c))
	}
	if r, is := errors.AsType[*Refusal](err); is {
		s.record(ctx, c, r)
	}
	return err
}

// record logs and counts a refusal.
func (s *Server) record(ctx context.Context, c *caller, r *Refusal) {
	s.refusals.WithLabelValues(r.Reason).Inc()
	level := slog.LevelWarn
	if r.Reason == ReasonNotFound && c.resolved { // the usual end of a stream
		level = slog.LevelDebug
	}
	// The rate limit is per reason, so that frequent ones do not hide the others.
	limits.Logger(s.config.Logger, c.peer.Caller()+" "+r.Reason).Log(ctx, level, "broker refused",
		"broker", c.id.String(), "uid", c.peer.UID, "pid", c.peer.PID, "reason", r.Reason, "error", r.Message)
}

// identify fills in c, and checks the broker: the security header, that its ID is listed, that its process has that
// identity here, and that one of this CA's issuers has signed its certificate.
func (s *Server) identify(ctx context.Context, c *caller) (err error) {
	p, _ := peer.FromContext(ctx)
	conn, ok := p.AuthInfo.(connection)
	if !ok || len(conn.State.PeerCertificates) == 0 {
		return refuse(ReasonUnauthenticated, "the connection has no client certificate")
	}
	c.peer = conn.peer
	c.leaf = conn.State.PeerCertificates[0]
	c.id, err = trust.LeafID(c.leaf)
	if err != nil {
		return refuse(ReasonUnauthenticated, "%v", err)
	}
	if v := metadata.ValueFromIncomingContext(ctx, SecurityHeader); len(v) != 1 || v[0] != "true" {
		return refuse(ReasonNoHeader, "metadata %q must be \"true\"", SecurityHeader)
	}
	own := s.config.Host.Own()
	if own == nil {
		return refuse(ReasonNotReady, "%v", errNoSVID)
	}
	if !slices.ContainsFunc(s.config.IDs, func(id trust.ID) bool { return same(own.Bundle, id, c.id) }) {
		return refuse(ReasonNotListed, "%s is not in the agent's broker.ids", c.id)
	}
	c.self, err = s.config.Host.Process(ctx, c.peer)
	if err != nil {
		if r, is := errors.AsType[*sds.Refused](err); is {
			return refuse(ReasonNotAttested, "the calling process has no identity here: %s", r.Reason)
		}
		return err
	}
	if err := c.authorized(); err != nil {
		return err
	}
	return s.checkIssuer(conn, c, own)
}

// authorized checks that the broker's process has the identity of its certificate now. That keeps a stolen SVID from
// making a broker, and lets a connection outlast the certificate that opened it.
func (c *caller) authorized() error {
	view, _ := c.self.Views()
	switch {
	case c.self.Revoked != nil && c.self.Revoked():
		return refuse(ReasonRevoked, "the SVID of %s is revoked", c.id)
	case len(view.Identities) == 0 && view.Withdrawn == "" && !c.self.isGone():
		return refuse(ReasonNotReady, "the agent has no SVID for the calling process yet")
	}
	i := slices.IndexFunc(view.Identities, func(id *trust.Identity) bool { return same(id.Bundle, id.ID, c.id) })
	if i < 0 || view.Withdrawn != "" {
		return refuse(ReasonNotAttested, "the calling process does not have the identity %s here", c.id)
	}
	current := view.Identities[i]
	switch crls := current.Bundle.CRLs(); {
	case crls.Check(current.Leaf()) != nil:
		return refuse(ReasonRevoked, "the SVID of %s is revoked", c.id)
	case crls.Check(c.leaf) != nil:
		return refuse(ReasonUnauthenticated, "the certificate of this connection is revoked; reconnect")
	case !time.Now().Before(current.NotAfter()):
		return refuse(ReasonNotReady, "the SVID of %s has expired, and the agent has not been able to renew it", c.id)
	case time.Now().Before(current.Leaf().NotBefore):
		return refuse(ReasonNotReady, "the SVID of %s is not yet valid, and the agent has not replaced it", c.id)
	}
	return nil
}

// same reports whether two IDs have the same path, and are both in trust domains of this CA. A migration makes such IDs
// equivalent.
func same(own *trust.Bundle, a, b trust.ID) bool {
	return own.Of(a.Domain()) != nil && own.Of(b.Domain()) != nil && a.WithDomain(b.Domain()) == b
}
