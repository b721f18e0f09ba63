// Package endpoint serves this authority's roots to federated trust domains (SPIFFE Federation).
//
// It depends only on the roots, so it keeps serving while issuance is down. It allows only GET and HEAD, and reads only
// the path and entity tags from a request.
package endpoint

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Config configures a Handler.
type Config struct {
	// Bundles returns one bundle for each trust domain, the current one first. It is called for each request, and
	// responses are cached while it returns the same pointers.
	Bundles func() ([]*spiffebundle.Bundle, error)
	// RefreshHint is the polling interval suggested to clients.
	RefreshHint time.Duration
	Logger      *slog.Logger
}

// Handler serves the bundle of the present trust domain at /, and that of each domain of the authority at /DOMAIN.
type Handler struct {
	config Config
	pages  atomic.Pointer[pages] // of the latest bundles
}

// pages are what is served of a bundle, by path.
type pages struct {
	from   []*spiffebundle.Bundle
	byPath map[string]page
}

type page struct {
	body []byte
	tag  string
}

// New returns a handler.
func New(c Config) *Handler { return &Handler{config: c} }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed: the bundle is read-only", http.StatusMethodNotAllowed)
		return
	}
	all, err := h.current()
	if err != nil { // the client is unauthenticated, so give no details
		h.config.Logger.Error("bundle endpoint", "reason", err.Error())
		http.Error(w, "bundle is temporarily unavailable", http.StatusServiceUnavailable)
		return
	}
	p, ok := all.byPath[r.URL.Path]
	if !ok {
		http.Error(w, "bundle not found", http.StatusNotFound)
		return
	}
	head := w.Header()
	head.Set("ETag", p.tag)
	head.Set("Cache-Control", "max-age="+strconv.Itoa(int(h.config.RefreshHint/time.Second)))
	if matches(r.Header.Values("If-None-Match"), p.tag) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	head.Set("Content-Type", spiffebundle.MediaType)
	head.Set("X-Content-Type-Options", "nosniff")
	head.Set("Content-Length", strconv.Itoa(len(p.body)))
	if r.Method == http.MethodGet {
		w.Write(p.body)
	}
}

// current returns the pages of the current bundles.
func (h *Handler) current() (*pages, error) {
	all, err := h.config.Bundles()
	if err != nil {
		return nil, err
	}
	if have := h.pages.Load(); have != nil && slices.Equal(have.from, all) {
		return have, nil
	}
	next := &pages{from: all, byPath: map[string]page{}}
	for i, one := range all {
		// A former domain is served with no roots, so that its federation peers stop trusting it.
		body, err := one.Marshal()
		if err != nil {
			return nil, err
		}
		sum := sha256.Sum256(body)
		p := page{body, `"` + hex.EncodeToString(sum[:16]) + `"`}
		next.byPath["/"+one.Domain.String()] = p
		if i == 0 {
			next.byPath["/"] = p
		}
	}
	h.pages.Store(next)
	return next, nil
}

// matches reports whether If-None-Match has the tag, by weak comparison (RFC 9110 section 13.1.2).
func matches(fields []string, tag string) bool {
	for _, f := range fields {
		for one := range strings.SplitSeq(f, ",") {
			if one = strings.TrimSpace(one); one == "*" || strings.TrimPrefix(one, "W/") == tag {
				return true
			}
		}
	}
	return false
}

// Limits for unauthenticated clients.
const (
	maxConnections = 500
	maxHeader      = 16 << 10
	readTimeout    = 10 * time.Second // of a TLS handshake, and of a whole request
	writeTimeout   = 20 * time.Second
	idleTimeout    = 30 * time.Second
)

// suites are the TLS 1.2 cipher suites of Mozilla's "intermediate", as SPIFFE Federation requires. The default of
// crypto/tls also has some with CBC.
var suites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

// Serve serves a handler over TLS until ctx is canceled. A connection above the limit replaces an old one.
func Serve(ctx context.Context, l net.Listener, config *tls.Config, h http.Handler, logger *slog.Logger) error {
	config = config.Clone()
	config.MinVersion = tls.VersionTLS12
	config.CipherSuites = suites
	return run(ctx, l, config, h, logger)
}

// ServePlain is Serve without TLS, for a listener behind a proxy that terminates it.
func ServePlain(ctx context.Context, l net.Listener, h http.Handler, logger *slog.Logger) error {
	return run(ctx, l, nil, h, logger)
}

func run(ctx context.Context, l net.Listener, config *tls.Config, h http.Handler, logger *slog.Logger) (err error) {
	s := &http.Server{
		Handler: h, TLSConfig: config, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: maxHeader,
		ErrorLog:       slog.NewLogLogger(logger.Handler(), slog.LevelDebug), // any client can cause entries
	}
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP1(true) // a client makes only a request or two, so HTTP/2 is not offered
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()
	if l = limits.Listener(l, maxConnections); config == nil {
		err = s.Serve(l)
	} else {
		err = s.ServeTLS(l, "", "")
	}
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving public keys on %s: %w", l.Addr(), err)
	}
	return nil
}
