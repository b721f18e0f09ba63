// Package drain shuts an injected pod's proxy down without losing requests. Envoy exits at once on SIGTERM, so another
// sidecar follows it. The kubelet calls that sidecar's preStop hook when termination starts, and signals it when the
// application has exited. It signals Envoy only after that sidecar has exited.
package drain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// idleTimeout closes idle inbound HTTP connections of a draining proxy. It is not a whole number of seconds, which
	// would coincide with the requests of clients that poll.
	idleTimeout  = "2.5s"
	pressureFile = "draining"
	pollInterval = 50 * time.Millisecond
	// quietReads is how many reads in a row must find no pending data. Data can move from one queue to another between
	// two reads, so one empty result is not enough.
	quietReads = 3
	// quietIfGone is how long there must be no pending data if a peer is gone. In that case, data for other peers shows
	// only when it reaches their sockets, which a busy proxy may delay.
	quietIfGone = time.Second
)

// EnvoyArgs returns the flags that prepare Envoy for draining. Dir is a directory that Start can write.
//
// Draining closes a connection only after its next response. Only the overload manager can shorten the timeout of those
// that are already idle, so Start reports an overload to it.
func EnvoyArgs(dir string) []string {
	const types = "type.googleapis.com/envoy."
	return []string{"--drain-strategy", "immediate", "--config-yaml", `{overload_manager: {resource_monitors: [` +
		// Envoy warns unless it has this limit, which is too high to apply.
		`{name: envoy.resource_monitors.global_downstream_max_connections, typed_config: {"@type": ` + types +
		`extensions.resource_monitors.downstream_connections.v3.DownstreamConnectionsConfig, ` +
		`max_active_downstream_connections: 2147483647}}, ` +
		`{name: draining, typed_config: {"@type": ` + types +
		`extensions.resource_monitors.injected_resource.v3.InjectedResourceConfig, ` +
		`filename: "` + dir + "/" + pressureFile + `"}}], ` +
		`actions: [{name: envoy.overload_actions.reduce_timeouts, ` +
		`triggers: [{name: draining, threshold: {value: 1}}], ` +
		`typed_config: {"@type": ` + types + `config.overload.v3.ScaleTimersOverloadActionConfig, ` +
		`timer_scale_factors: [{timer: HTTP_DOWNSTREAM_CONNECTION_IDLE, min_timeout: ` + idleTimeout + `}]}}]}}`}
}

// Proxy is the Envoy of this pod.
type Proxy struct {
	Admin netip.AddrPort
	// Dir is the directory that was passed to EnvoyArgs.
	Dir string
	// Net has the kernel's socket tables, as /proc/net does.
	Net    fs.FS
	Client *http.Client
	Logger *slog.Logger
}

// Start makes the proxy close each inbound HTTP connection after its next response, or when it is idle, so that clients
// move to other pods. New connections are still served, and outbound traffic is not affected.
func (p *Proxy) Start(ctx context.Context) error {
	_, err := p.admin(ctx, http.MethodPost, "/drain_listeners?inboundonly&graceful&skip_exit")
	return errors.Join(err, p.setPressure("1"))
}

// Reset undoes what Start left in Dir, which survives when the kubelet restarts a container.
func (p *Proxy) Reset() error { return p.setPressure("0") }

// Revive makes Envoy exit if an earlier sidecar has closed its listeners, so that the kubelet restarts it. That happens
// if only the sidecar is stopped, as for a change of its image. Envoy cannot open them again.
func (p *Proxy) Revive(ctx context.Context) {
	stopped, _ := p.admin(ctx, http.MethodGet, "/stats?usedonly&filter=^listener_manager.listener_stopped$")
	if stopped != "" {
		_, err := p.admin(ctx, http.MethodPost, "/quitquitquit")
		p.Logger.Warn("restarting the proxy, which was drained although the pod keeps running", "error", err)
	}
}

// setPressure writes the load that Envoy's overload manager reads: "1" while draining, otherwise "0".
func (p *Proxy) setPressure(value string) error {
	file := filepath.Join(p.Dir, pressureFile)
	if err := os.WriteFile(file+".new", []byte(value), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file) // Envoy watches for that
}

// Finish makes the proxy refuse new inbound connections, and waits until the peers have received all that the
// application has sent, or are gone. It has no timeout, because the kubelet enforces the pod's grace period.
func (p *Proxy) Finish(ctx context.Context) error {
	defer p.admin(ctx, http.MethodPost, "/logging?level=error") // Envoy warns of its own exit, once for each stream
	if err := p.refuse(ctx); err != nil {
		p.Logger.Warn("cannot close the proxy's listeners", "error", err)
	}
	started := time.Now()
	logged := false
	w := watch{net: p.Net, skipped: p.Admin.Port()}
	for quiet, lastPending := 0, started; ; {
		sockets, err := w.read(time.Now())
		if err != nil {
			return err
		}
		pending := sockets.pending(p.buffered(ctx))
		quiet++
		if pending != "" {
			quiet = 0
			lastPending = time.Now()
		}
		if sockets.gone == "" && quiet >= quietReads {
			return nil
		}
		if quiet >= quietReads && time.Since(lastPending) >= quietIfGone {
			p.Logger.Info("not waiting for a peer that acknowledges nothing", "connection", sockets.gone)
			return nil
		}
		if pending != "" && !logged && time.Since(started) > time.Second {
			p.Logger.Info("the application has exited; waiting until its data is delivered", "pending", pending)
			logged = true
		}
		if !clock.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// gauges selects the statistics that are not zero while Envoy has data to send. With HTTP/2's flow control, the kernel
// then may have none.
var gauges = url.QueryEscape(`(downstream_rq_active|tx_bytes_buffered|pending_send_bytes)$`)

// buffered describes some data that the proxy holds, or returns "".
func (p *Proxy) buffered(ctx context.Context) string {
	stats, err := p.admin(ctx, http.MethodGet, "/stats?usedonly&type=Gauges&filter="+gauges)
	if os.IsTimeout(err) { // an Envoy that fails otherwise has exited, and holds nothing
		return "the proxy does not answer"
	}
	for line := range strings.Lines(stats) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "http.admin.") && !strings.HasSuffix(line, ": 0") {
			return line
		}
	}
	return ""
}

// admin calls Envoy's admin interface, and returns the body of the response.
func (p *Proxy) admin(ctx context.Context, method, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, "http://"+p.Admin.String()+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := p.Client.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		return "", err
	}
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s %s: the proxy answered %s: %.200s", method, path, resp.Status, body)
	}
	return string(body), nil
}
