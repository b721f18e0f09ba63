package drain

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// waitTimeout is short, because the kubelet cannot delete a pod while its postStart hook runs.
	waitTimeout = 30 * time.Second
	// noPressure is the content of pressureFile after Wait has failed. Envoy takes it for 0.
	noPressure = "0.0"
)

var errNotReady = errors.New("the proxy is not ready, and may have no identity; run `chancery why NAMESPACE/POD`")

// Wait returns once each URL answers. It is the sidecar's postStart hook, for which the pod's next container waits.
//
// If it fails, the kubelet stops the sidecar and starts it again. That must not drain the proxy, which would then never
// accept a connection.
func (p *Proxy) Wait(ctx context.Context, urls ...string) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for len(urls) > 0 {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, urls[0], nil)
		if err != nil {
			return err
		}
		if resp, err := p.Client.Do(r); err == nil {
			resp.Body.Close()
			urls = urls[1:]
		} else if !clock.Sleep(ctx, pollInterval) {
			return errors.Join(errNotReady, err, p.setPressure(noPressure))
		}
	}
	// From here on, this logger would warn of the first lookup of a cluster, and of each restart of the agent. The agent
	// reports a configuration that Envoy rejects.
	_, _ = p.admin(ctx, http.MethodPost, "/logging?config=error")
	return nil
}

func (p *Proxy) gaveUp() bool { return p.pressure() == noPressure }

func (p *Proxy) pressure() string {
	content, _ := os.ReadFile(filepath.Join(p.Dir, pressureFile))
	return string(content)
}
