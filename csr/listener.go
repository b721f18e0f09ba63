package csr

import (
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// listenerConfig holds what the main listener and Linkerd's have in common. tls.go has their TLS settings.
type listenerConfig struct {
	maxAge     time.Duration // of connections
	drainDelay time.Duration
	minTLS     uint16
	oldRoot    OldRoot // may be nil

	distributor Distributor // endorses the server's certificate
	ledger      *evidence.Ledger
	observer    Observer // may be nil
	metrics     *Metrics
	logger      *slog.Logger
	panics      panicGuard
}

// newGRPC returns a server with the limits that all listeners share.
func (l *listenerConfig) newGRPC(
	creds credentials.TransportCredentials, methods func(string) limits.Method, options ...grpc.ServerOption,
) *limits.Server {
	return limits.NewServer(limits.Config{
		Credentials: admission.LimitHandshakes(creds, admission.HandshakeConfig{Refused: l.metrics.handshakes.Inc}),
		Method:      methods, Budget: budget, Logger: l.logger,
	}, append(options,
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.ConnectionTimeout(10*time.Second),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: 30 * time.Minute, Time: time.Minute, Timeout: 20 * time.Second,
			MaxConnectionAge: l.maxAge, MaxConnectionAgeGrace: ageGrace,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 20 * time.Second,
			PermitWithoutStream: true}),
		grpc.WriteBufferSize(writeBuffer),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ChainStreamInterceptor(l.panics.recoverStream),
	)...)
}
