// Package extauthz owns the ext_authz service of the agent (envoy.service.auth.v3.Authorization): it answers for proxies that cannot take
// filters of ours, and as a provider of CUSTOM, by the policies of the workload that asks.
//
// It refuses to decide anything itself (policy does, by what the proxy tells of the request), to allow what it cannot read, to allow
// anything for a workload of which no policies are known, and to answer with an error what it can deny: what a proxy does with an error is
// a setting of the proxy.
package extauthz

import (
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

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/sds/socket"
)

// Metadata that a proxy's configuration may send along (grpc_service.initial_metadata).
const (
	MetadataProvider = envoy.MetadataProvider // we are asked as a provider of CUSTOM
	MetadataPort     = envoy.MetadataPort     // the workload's port, where the proxy's listener has another one
	MetadataRemote   = envoy.MetadataRemote   // the client's address as the proxy knows it
)

// Config is what a Server is made of.
type Config struct {
	// Policies returns what counts for the workload of that peer; nil: nothing is known of it, and everything is denied (decision D26). An error
	// refuses the peer: it is nobody's. It is asked for each check, so it should be quick, and return the same pointer while nothing changes.
	Policies func(context.Context, socket.Peer) (*policy.Effective, error)
	// Tell names the policy that denied in the answer's body. Default: the body says that access is denied, and no more.
	Tell    bool
	Now     func() time.Time      // nil: time.Now
	Logger  *slog.Logger          // nil: nothing is logged
	Metrics prometheus.Registerer // nil: shown nowhere
}

// Server is the service.
type Server struct {
	authv3.UnimplementedAuthorizationServer
	cfg    Config
	ready  cache
	checks *prometheus.CounterVec // by protocol and result
}

// New returns the service.
func New(cfg Config) *Server {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Server{cfg: cfg, checks: promauto.With(cfg.Metrics).NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_agent_authz_checks_total",
		Help: "ext_authz checks, by protocol (http, tcp) and result: allow, deny, token (invalid token), refused " +
			"(unauthorized caller or invalid request) or unknown (no usable policies).",
	}, []string{"protocol", "result"})}
}

// Register adds the service to a gRPC server, whose connections must have credentials of sds/socket.
func (s *Server) Register(g grpc.ServiceRegistrar) { authv3.RegisterAuthorizationServer(g, s) }

// Results that are counted.
const (
	resultAllow   = "allow"
	resultDeny    = "deny"
	resultToken   = "token"   // it was not taken
	resultRefused = "refused" // who asks is nobody's workload, or what it says cannot be read
	resultUnknown = "unknown" // no policies are known
)

// verdict is what becomes of a request.
type verdict struct {
	result string
	status int    // of HTTP
	why    string // for the log, and the body where Config.Tell says so
	policy *policy.Ref
	tokens jwt.Outcome
}

func refused(result, why string) verdict {
	return verdict{result: result, status: http.StatusForbidden, why: why}
}

// Check answers for one request or connection.
func (s *Server) Check(ctx context.Context, req *authv3.CheckRequest) (*authv3.CheckResponse, error) {
	q, err := query(ctx, req)
	v := verdict{}
	if err != nil {
		v = refused(resultRefused, err.Error())
	} else {
		v = s.judge(ctx, q)
	}
	if ctx.Err() != nil { // nobody hears the answer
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
	if v.result == resultRefused {
		level = slog.LevelWarn
	}
	s.cfg.Logger.Log(ctx, level, "ext_authz check denied",
		"protocol", protocol, "result", v.result, "reason", v.why, "policy", v.policy)
	return s.deny(v, isHTTP), nil
}

func (s *Server) judge(ctx context.Context, q asked) verdict {
	p, ok := socket.PeerOf(ctx)
	if !ok {
		return refused(resultRefused, "connection has no peer credentials")
	}
	effective, err := s.cfg.Policies(ctx, p)
	switch {
	case err != nil:
		return refused(resultRefused, err.Error())
	case effective == nil:
		return refused(resultUnknown, "no policies have been received yet")
	}
	r, err := s.ready.of(p, effective, s.cfg.Now())
	if err != nil {
		return refused(resultUnknown, err.Error())
	}
	var tokens jwt.Outcome
	if q.Request != nil {
		// Where the proxy asks us as a provider it verifies tokens itself, after us: the token must still be there then.
		if tokens = r.tokens.Verify(q.Request, s.cfg.Now()); q.provider {
			tokens.RemoveHeaders, tokens.AddHeaders, tokens.RemoveParams = nil, nil, nil
		}
	}
	if q.provider {
		q.External = policy.ExternalAllows // the proxy asks the others
	}
	decider, err := r.decider(&q)
	if err != nil {
		return refused(resultUnknown, err.Error())
	}
	decision := decider.Decide(q.Query)
	v := verdict{result: resultAllow, tokens: tokens, why: decision.Why, policy: decision.Policy}
	switch {
	case decision.Outcome == policy.Allowed:
	case tokens.Status != 0:
		v.result, v.status, v.why = resultToken, tokens.Status, "token rejected: "+q.Request.BadToken
	case decision.Outcome == policy.NeedsExternal:
		v.result, v.status, v.why = resultDeny, http.StatusForbidden, "provider "+decision.Provider+
			" must be consulted, but the agent cannot call external providers"
	default:
		v.result, v.status = resultDeny, http.StatusForbidden
	}
	return v
}

// metadataOf returns what the proxy's configuration sends along; an error if it sends one name twice.
func metadataOf(ctx context.Context, name string) (string, error) {
	switch v := metadata.ValueFromIncomingContext(ctx, name); len(v) {
	case 0:
		return "", nil
	case 1:
		return v[0], nil
	}
	return "", errors.New("metadata " + name + " occurs more than once")
}
