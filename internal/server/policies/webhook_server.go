package policies

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/net/netutil"

	"github.com/chancery-project/chancery/trust"
)

// This file owns the HTTPS server that an API server asks before it stores a policy.
//
// It refuses connections beyond a bound, and says nothing of whether a policy is valid: its handler does. It asks callers for no certificate: what it
// answers follows from the question alone, and from what anybody may know.

// WebhookPath is where an API server asks.
const WebhookPath = "/validate"

// Bounds of connections. A review is small, and answered at once.
const (
	maxConnections = 256
	maxHeader      = 16 << 10
	readTimeout    = 10 * time.Second
	writeTimeout   = 10 * time.Second
	idleTimeout    = 2 * time.Minute
)

// ServeWebhook answers on a listener until ctx ends, with the certificate of the moment.
func ServeWebhook(ctx context.Context, l net.Listener, own func() *trust.Identity, h http.Handler, logger *slog.Logger) error {
	mux := http.NewServeMux()
	mux.Handle(WebhookPath, h)
	s := &http.Server{
		Handler: mux, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug), // each failed handshake of anybody
		TLSConfig: &tls.Config{
			MinVersion: tls.VersionTLS12,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				if id := own(); id != nil {
					return id.TLSCertificate(), nil
				}
				return nil, errors.New("the server has no certificate yet")
			},
		},
	}
	defer context.AfterFunc(ctx, func() { s.Close() })()
	if err := s.ServeTLS(netutil.LimitListener(l, maxConnections), "", ""); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving the webhook on %s: %w", l.Addr(), err)
	}
	return nil
}
