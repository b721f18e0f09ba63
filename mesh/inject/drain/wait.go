package drain

import (
	"context"
	"net/http"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// ReadyTimeout is how long one attempt of the startup probe waits for Envoy.
const ReadyTimeout = time.Minute

const (
	readyInterval = 10 * time.Millisecond
	// An Envoy that takes longer than slowStart is asked less often, and the log says why the pod waits.
	slowStart, slowInterval = 30 * time.Second, 200 * time.Millisecond
)

// AwaitReady returns nil once Envoy has its configuration, which it shows by answering at a URL.
func (p *Proxy) AwaitReady(ctx context.Context, url string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	for interval, started := readyInterval, time.Now(); ; {
		if resp, err := p.Client.Do(r); err == nil {
			resp.Body.Close()
			break
		}
		if interval == readyInterval && time.Since(started) > slowStart {
			p.Logger.Warn("the pod's containers wait for the proxy, which may have no identity; " +
				"run `chancery why NAMESPACE/POD`")
			interval = slowInterval
		}
		if !clock.Sleep(ctx, interval) {
			return ctx.Err()
		}
	}
	// From here on, Envoy's logger "config" would warn of the first lookup of a cluster, and of each restart of the
	// agent. The agent reports a configuration that Envoy rejects.
	_, _ = p.admin(ctx, http.MethodPost, "/logging?config=error")
	return nil
}
