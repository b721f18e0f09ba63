// Package probe runs the kubelet's probes and HTTP hooks from inside a pod whose ports are captured. The kubelet has no
// certificate, so it calls an uncaptured port instead. No byte of its request reaches the application, and only success
// or failure comes back, so that port gives no access to the application's.
package probe

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/capture"
)

// Port is where the kubelet calls.
const Port = 15020

// The environment variables that hold the Targets as JSON, and the pod's primary address.
const (
	Env        = "CHANCERY_PROBES"
	AddressEnv = "CHANCERY_POD_IP"
)

// Targets are the original probes by URL path. Paths are random, so that only readers of the pod can trigger them.
type Targets map[string]Target

// Target is a probe or a hook of a port of the pod.
type Target struct {
	Protocol string      `json:"protocol"` // tcp, http, https, h2c, grpc or grpcs
	Port     uint16      `json:"port"`
	Path     string      `json:"path,omitempty"`
	Header   http.Header `json:"header,omitempty"`
	Service  string      `json:"service,omitempty"` // for gRPC
}

// Parse parses the value of Env.
func Parse(text string) (Targets, error) {
	var targets Targets
	if err := json.Unmarshal([]byte(text), &targets); err != nil {
		return nil, fmt.Errorf("%s must hold the probes as JSON: %w", Env, err)
	}
	return targets, nil
}

const maxConnections = 256

// Serve answers the kubelet until ctx is canceled. The kubelet applies a probe's timeout by closing its connection.
func Serve(ctx context.Context, l net.Listener, pod netip.Addr, targets Targets, logger *slog.Logger) error {
	s := &http.Server{
		ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 16 << 10,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if target, ok := targets[r.URL.Path]; !ok {
				http.NotFound(w, r)
			} else if err := target.run(r.Context(), pod); err != nil {
				// The kubelet's event shows only the status.
				limits.Logger(logger, limits.Host(r.RemoteAddr)).Warn("probe failed",
					"protocol", target.Protocol, "port", target.Port, "reason", err.Error())
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}),
	}
	s.SetKeepAlivesEnabled(false)
	defer context.AfterFunc(ctx, func() { s.Close() })()
	if err := s.Serve(limits.Listener(l, maxConnections)); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// unverified is what the kubelet uses: the connection stays in the pod.
var unverified = &tls.Config{InsecureSkipVerify: true}

// run performs the probe against the pod's address.
func (t Target) run(ctx context.Context, pod netip.Addr) error {
	address := netip.AddrPortFrom(pod, t.Port).String()
	// The rules lead any other connection of the proxy's user back to the proxy. The kubelet is a remote client.
	d := capture.RemoteDialer(pod)
	switch t.Protocol {
	case "tcp":
		c, err := d.DialContext(ctx, "tcp", address)
		if err == nil {
			c.Close()
		}
		return err
	case "http", "https", "h2c":
		return t.get(ctx, d, address)
	case "grpc":
		return t.checkHealth(ctx, d, address, insecure.NewCredentials())
	case "grpcs":
		return t.checkHealth(ctx, d, address, credentials.NewTLS(unverified))
	}
	return fmt.Errorf("unknown protocol %q", t.Protocol)
}

// checkRedirect follows redirects as the kubelet does: only on the same host.
func checkRedirect(r *http.Request, via []*http.Request) error {
	if r.URL.Hostname() != via[0].URL.Hostname() {
		return http.ErrUseLastResponse
	}
	if len(via) >= 10 {
		return errors.New("stopped after 10 redirects")
	}
	return nil
}

// get performs an HTTP probe as the kubelet does. A status from 200 to 399 is a success.
func (t Target) get(ctx context.Context, d *net.Dialer, address string) error {
	u, err := url.Parse(t.Path)
	if err != nil {
		u = &url.URL{Path: t.Path}
	}
	u.Scheme = t.Protocol
	u.Host = address
	transport := &http.Transport{
		DialContext: d.DialContext, TLSClientConfig: unverified, DisableKeepAlives: true, DisableCompression: true,
	}
	if t.Protocol == "h2c" {
		u.Scheme = "http"
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	r.Header = http.Header{"User-Agent": {"kube-probe/chancery"}, "Accept": {"*/*"}}
	maps.Copy(r.Header, t.Header)
	if strings.Join(r.Header["Accept"], "") == "" {
		r.Header.Del("Accept")
	}
	r.Host = cmp.Or(r.Header.Get("Host"), address)
	resp, err := (&http.Client{Transport: transport, CheckRedirect: checkRedirect}).Do(r)
	if err != nil {
		return cmp.Or(errors.Unwrap(err), err) // without the URL, whose query may hold a secret
	}
	defer resp.Body.Close()
	if resp.StatusCode < 200 || resp.StatusCode >= 400 {
		return fmt.Errorf("the application answered with status %d", resp.StatusCode)
	}
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, 10<<10))
	return err
}

// checkHealth performs a gRPC probe.
func (t Target) checkHealth(
	ctx context.Context, d *net.Dialer, address string, creds credentials.TransportCredentials,
) error {
	dial := func(ctx context.Context, address string) (net.Conn, error) { return d.DialContext(ctx, "tcp", address) }
	c, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(dial), grpc.WithUserAgent("kube-probe/chancery"))
	if err != nil {
		return err
	}
	defer c.Close()
	resp, err := health.NewHealthClient(c).Check(ctx, &health.HealthCheckRequest{Service: t.Service})
	if err == nil && resp.Status != health.HealthCheckResponse_SERVING {
		err = fmt.Errorf("the application is %s", resp.Status)
	}
	return err
}
