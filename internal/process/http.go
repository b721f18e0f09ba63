package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/chancery-project/chancery/internal/limits"
)

// NewRegistry returns a metrics registry with the Go runtime and process collectors.
func NewRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r.MustRegister(droppedLines(), buildInfo())
	return r
}

// HTTP is a process's unauthenticated metrics and health endpoint.
type HTTP struct {
	Metrics prometheus.Gatherer // at /metrics
	Ready   func() error        // for /readyz: why the process is not ready, or nil

	Texts map[string]func() string // additional plain text pages, by path
}

// Limits for unauthenticated clients.
const (
	maxConnections = 256
	maxScrapes     = 4
	maxHeader      = 16 << 10
	readTimeout    = 10 * time.Second // of a whole request
	writeTimeout   = 2 * time.Minute  // long enough for profiles
)

// Run serves until ctx is canceled. /healthz reports liveness and /readyz readiness. Only on a loopback address does
// /readyz give the reason and are Go's profiles served, because both reveal internals.
func (h HTTP) Run(ctx context.Context, l net.Listener) error {
	s := &http.Server{
		Handler: h.handler(l.Addr()), ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: time.Minute,
		MaxHeaderBytes: maxHeader,
	}
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()
	if err := s.Serve(limits.Listener(l, maxConnections)); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving metrics on %s: %w", l.Addr(), err)
	}
	return nil
}

func (h HTTP) handler(addr net.Addr) http.Handler {
	a, ok := addr.(*net.TCPAddr)
	local := ok && a.IP.IsLoopback()
	mux := http.NewServeMux()
	// A gzip writer costs 2 to 3 MB of heap at each scrape, as much as a fifth of an agent, for a page of a few kB.
	mux.Handle("GET /metrics", limits.NewSlots(maxScrapes, "scrapes").Handler(
		promhttp.HandlerFor(h.Metrics, promhttp.HandlerOpts{DisableCompression: true})))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		switch err := h.Ready(); {
		case err == nil:
			fmt.Fprintln(w, "ok")
		case local:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			http.Error(w, "not ready; see the log", http.StatusServiceUnavailable)
		}
	})
	for path, text := range h.Texts {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text()) })
	}
	if local {
		mux.HandleFunc("GET /debug/pprof/", pprof.Index)
		mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	}
	return mux
}
