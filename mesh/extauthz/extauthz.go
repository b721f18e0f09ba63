// Package extauthz implements the agent's ext_authz service (envoy.service.auth.v3.Authorization). It serves proxies
// that cannot use Chancery's filters, and acts as a CUSTOM provider. Package policy decides each check, using the
// calling workload's policies and the attributes that the proxy sends.
//
// It fails closed: an invalid request is denied, and so is every request while the workload's policies are unknown.
// Failures are reported as denials and not as errors, because a proxy may be configured to allow traffic on an error.
package extauthz

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/sds/socket"
)

// gRPC metadata that a proxy can be configured to send (grpc_service.initial_metadata).
const (
	MetadataProvider = envoy.MetadataProvider // the agent is called as a CUSTOM provider
	MetadataPort     = envoy.MetadataPort     // the workload's port, if the proxy's listener uses another
	MetadataService  = envoy.MetadataService  // the waypoint's Service that the request is for
	MetadataRemote   = envoy.MetadataRemote   // the client's address as determined by the proxy
)

// Config configures a Server.
type Config struct {
	// Policies returns the policies of a peer's workload, or nil if they are unknown, which denies everything. An error
	// refuses the peer. It is called for each check, so it must be fast and return the same pointer until the policies
	// change.
	Policies func(context.Context, socket.Peer) (*policy.Effective, error)
	// Explain adds the reason and the denying policy to the response body, which is otherwise just "access denied".
	Explain bool
	Logger  *slog.Logger          // nil: nothing is logged
	Metrics prometheus.Registerer // nil: metrics are not exported
}

// Server is the ext_authz service.
type Server struct {
	authv3.UnimplementedAuthorizationServer
	cfg      Config
	prepared cache
	checks   *prometheus.CounterVec // by protocol and result
}

// New returns the service.
func New(cfg Config) *Server {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Server{cfg: cfg, checks: promauto.With(cfg.Metrics).NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_agent_authz_checks_total",
		Help: "ext_authz checks, by protocol (http, tcp) and result: allow, deny, token (invalid token), refused " +
			"(unauthorized caller or invalid request) or unknown (no usable policies).",
	}, []string{"protocol", "result"})}
}

// Register adds the service to a gRPC server, whose connections must have credentials of sds/socket.
func (s *Server) Register(g grpc.ServiceRegistrar) { authv3.RegisterAuthorizationServer(g, s) }

// Values of the result label.
const (
	resultAllow   = "allow"
	resultDeny    = "deny"
	resultToken   = "token"   // a token was rejected
	resultRefused = "refused" // the caller is not authorized, or the request is invalid
	resultUnknown = "unknown" // no policies are known
)

// verdict is the outcome of a check.
type verdict struct {
	result string
	status int    // HTTP status code
	why    string // for the log, and for the body if Config.Explain is set
	policy *policy.Ref
	tokens jwt.Outcome
	// noToken is set if the request lacks a required token.
	noToken bool
}

func refused(result, why string) verdict {
	return verdict{result: result, status: http.StatusForbidden, why: why}
}

// Check authorizes one request or connection.
func (s *Server) Check(ctx context.Context, req *authv3.CheckRequest) (*authv3.CheckResponse, error) {
	q, err := query(ctx, req)
	v := verdict{}
	if err != nil {
		v = refused(resultRefused, err.Error())
	} else {
		v = s.judge(ctx, q)
	}
	if ctx.Err() != nil { // the caller has gone
		return nil, ctx.Err()
	}
	isHTTP := httpOf(req) != nil
	protocol := "tcp"
	if isHTTP {
		protocol = "http"
	}
	s.checks.WithLabelValues(protocol, v.result).Inc()
	if v.result == resultAllow {
		return allow(v, isHTTP), nil
	}
	level := slog.LevelDebug
	logger := s.cfg.Logger
	if v.result == resultRefused {
		p, _ := socket.PeerOf(ctx)
		level = slog.LevelWarn
		logger = limits.Logger(logger, p.Caller())
	}
	logger.Log(ctx, level, "ext_authz check denied",
		"protocol", protocol, "result", v.result, "reason", v.why, "policy", v.policy)
	return s.deny(v, isHTTP), nil
}

// judge attests the caller, verifies the request's tokens, and decides the query with the policies of the caller's
// workload.
func (s *Server) judge(ctx context.Context, q checkQuery) verdict {
	p, ok := socket.PeerOf(ctx)
	if !ok {
		return refused(resultRefused, "connection has no peer credentials")
	}
	effective, err := s.cfg.Policies(ctx, p)
	if err != nil {
		return refused(resultRefused, err.Error())
	}
	socket.Attested(ctx)
	if effective == nil {
		return refused(resultUnknown, "no policies have been received yet")
	}
	r, err := s.prepared.of(p, effective, q.service, time.Now())
	if err != nil {
		return refused(resultUnknown, err.Error())
	}
	if mode, _ := effective.Mode(q.Destination.Port()); mode == policy.Disable {
		q.Peer.TLS = false // DISABLE is about mTLS; a gateway may still terminate its users' TLS
	}
	var tokens jwt.Outcome
	if q.Request != nil {
		// After calling a CUSTOM provider the proxy verifies tokens itself, so they must stay in the request.
		tokens = r.tokens.Verify(q.Request, time.Now())
		if q.provider {
			tokens.RemoveHeaders = nil
			tokens.AddHeaders = nil
			tokens.RemoveParams = nil
		}
	}
	if q.provider {
		q.External = policy.ExternalAllows // the proxy calls the other providers
	}
	decider, err := r.decider(&q)
	if err != nil {
		return refused(resultUnknown, err.Error())
	}
	decision := decider.Decide(q.Query)
	v := verdict{
		result: resultDeny, status: http.StatusForbidden, tokens: tokens, why: decision.Why, policy: decision.Policy,
	}
	switch {
	case decision.Outcome == policy.Allowed:
		return verdict{result: resultAllow, tokens: tokens, why: decision.Why, policy: decision.Policy}
	case tokens.Status != 0 && q.Request.MissingToken != nil:
		v.result = resultToken
		v.status = tokens.Status
		v.noToken = true
	case tokens.Status != 0:
		v.result = resultToken
		v.status = tokens.Status
		v.why = "token rejected: " + q.Request.BadToken
	case decision.Outcome == policy.NeedsExternal:
		v.why = "provider " + decision.Provider + " must be consulted, but the agent cannot call external providers"
	}
	return v
}

// metadataOf returns a gRPC metadata value. A repeated key is an error.
func metadataOf(ctx context.Context, name string) (string, error) {
	switch v := metadata.ValueFromIncomingContext(ctx, name); len(v) {
	case 0:
		return "", nil
	case 1:
		return v[0], nil
	}
	return "", errors.New("metadata " + name + " occurs more than once")
}
