package broker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// Limits of the endpoint. Those on calls are for each pod, or for each user.
const (
	maxMessage = 4 << 10
	// maxJWTMessage has room for the largest list of audiences.
	maxJWTMessage = 64 << 10
	// maxCalls has room for three streams for each of 800 workloads.
	maxCalls = 2500

	budget     = 4 << 20
	heldBudget = 24 << 20

	handshakeTimeout = 10 * time.Second
)

// Host is the node or machine whose workloads are served. Its methods must be safe for concurrent use.
type Host interface {
	// Own returns the agent's own SVID, or nil if it has none yet.
	Own() *trust.Identity
	// Process attests a process. The error is an *sds.Refused if it has no identity.
	Process(context.Context, socket.Peer) (*Workload, error)
	// Pod finds a pod of this node that has the name and the UID. Either may be empty.
	Pod(ctx context.Context, namespace, name, uid string) (*Workload, error)
}

// Workload is an attested process or a pod.
type Workload struct {
	Views   sds.Source
	PodUID  string          // empty on a machine
	Gone    <-chan struct{} // closed when its pod is gone; nil on a machine
	Revoked func() bool     // reports whether its identity is revoked; may be nil
}

func (w *Workload) isGone() bool {
	select {
	case <-w.Gone:
		return true
	default:
		return false
	}
}

// Config configures a Server.
type Config struct {
	IDs         []trust.ID // of the brokers
	Host        Host
	Workloads   *sds.Server
	Consumers   *consumers.Table // the one that Workloads records in
	Credentials socket.Credentials
	Logger      *slog.Logger
	Metrics     prometheus.Registerer // nil for none
}

// Server is the Broker Endpoint.
type Server struct {
	config   Config
	refusals *prometheus.CounterVec
	issuers  issuers
}

// New returns a server that does nothing until Run.
func New(c Config) *Server {
	return &Server{config: c, refusals: promauto.With(c.Metrics).NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_agent_broker_refusals_total",
		Help: "Refused calls of the SPIFFE Broker API, by the reason that the broker was given.",
	}, []string{"reason"})}
}

// Run serves on a Unix socket until ctx is canceled, and closes it.
func (s *Server) Run(ctx context.Context, l net.Listener) error {
	g := limits.NewServer(limits.Config{
		Credentials: transport{credentials.NewTLS(s.tls()), s},
		Method:      methodLimits, Calls: maxCalls, Budget: budget, Held: heldBudget, Logger: s.config.Logger,
	},
		grpc.ConnectionTimeout(handshakeTimeout), grpc.MaxConcurrentStreams(4096), grpc.MaxHeaderListSize(64<<10),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: 5 * time.Minute}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: 100 * time.Millisecond, PermitWithoutStream: true,
		}),
		grpc.WaitForHandlers(true),
		grpc.ChainUnaryInterceptor(s.admitUnary), grpc.ChainStreamInterceptor(s.admitStream),
	)
	brokerpb.RegisterAPIServer(g, service{server: s})
	reflection.Register(g)
	defer g.Stop()
	defer context.AfterFunc(ctx, g.Stop)() // brokers get Unavailable, and reconnect
	if err := g.Serve(socket.Bounded(l)); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serving brokers on %s: %w", l.Addr(), err)
	}
	return nil
}

func methodLimits(name string) limits.Method {
	if name == brokerpb.API_FetchJWTSVID_FullMethodName {
		return limits.Method{Message: maxJWTMessage}
	}
	return limits.Method{Message: maxMessage}
}

var errNoSVID = errors.New("the agent has no SVID of its own yet")

// tls returns a config that requires a client's SVID under this CA's roots. checkIssuer later requires one of this CA's
// own issuers. Neither federated nor followed roots verify a broker.
func (s *Server) tls() *tls.Config {
	c := trust.ServerTLS(s.config.Host.Own)
	c.MinVersion = tls.VersionTLS12 // Envoy's default for clients
	c.ClientAuth = tls.RequireAnyClientCert
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		own := s.config.Host.Own()
		if own == nil {
			return errNoSVID
		}
		id, _, err := trust.Verify(cs.PeerCertificates, trust.Only(own.Bundle), time.Now())
		if err == nil && !trust.ForTLS(cs.PeerCertificates[0], x509.ExtKeyUsageClientAuth) {
			err = fmt.Errorf("the certificate of %s is not valid for TLS clients", id)
		}
		return err
	}
	return c
}

// transport identifies the process at the other end of a connection, and then runs TLS.
type transport struct {
	credentials.TransportCredentials
	server *Server
}

// connection is the result of a handshake.
type connection struct {
	credentials.TLSInfo
	peer      socket.Peer
	raw       net.Conn
	ownIssuer *atomic.Bool // the client's certificate was found to be from an issuer of this CA
}

func (t transport) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	identified, process, err := t.server.config.Credentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	peer := process.(socket.Info).Peer
	conn, info, err := t.TransportCredentials.ServerHandshake(identified)
	if err != nil {
		reason := ReasonUnauthenticated
		if t.server.config.Host.Own() == nil {
			reason = ReasonNotReady
		}
		if !errors.Is(err, io.EOF) { // EOF is a probe that only connects
			t.server.record(context.Background(), &caller{peer: peer}, refuse(reason, "TLS handshake: %v", err))
		}
		identified.Close()
		return nil, nil, err
	}
	return conn, connection{info.(credentials.TLSInfo), peer, identified, new(atomic.Bool)}, nil
}

func (t transport) Clone() credentials.TransportCredentials {
	return transport{t.TransportCredentials.Clone(), t.server}
}

// Caller implements limits.Identified.
func (c connection) Caller() limits.Caller {
	return limits.Caller{Name: c.peer.Caller()}
}
