package webhook

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/chancery-project/chancery/internal/limits"
)

// Connection limits. A review is small and answered at once.
const (
	maxConnections = 256
	maxHeader      = 16 << 10
	readTimeout    = 10 * time.Second
	writeTimeout   = 10 * time.Second
	idleTimeout    = 2 * time.Minute
)

// reviews is the budget that all webhooks share. A review has an object of at most 3 MiB, or two policies.
var reviews = limits.NewBodies(4<<20, 32<<20)

// serve serves the handlers over HTTPS with the server's current certificate, until ctx is canceled. Callers are not
// authenticated: a response depends only on the request and on public information.
func serve(
	ctx context.Context, l net.Listener, own Certificate, byPath map[string]http.Handler, logger *slog.Logger,
) error {
	mux := http.NewServeMux()
	for path, h := range byPath {
		mux.Handle(path, reviews.Handler(h))
	}
	s := &http.Server{
		Handler: mux, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: maxHeader,
		// anyone could flood the log with failed handshakes
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		TLSConfig: &tls.Config{
			MinVersion: tls.VersionTLS12,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				if id := own.Current(); id != nil {
					return id.TLSCertificate(), nil
				}
				return nil, errors.New("the server has no certificate yet")
			},
		},
	}
	// HTTP/2 would multiply the requests and buffers of each connection.
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP1(true)
	defer context.AfterFunc(ctx, func() { s.Close() })()
	err := s.ServeTLS(limits.Listener(l, maxConnections), "", "")
	if err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving the webhook on %s: %w", l.Addr(), err)
	}
	return nil
}
