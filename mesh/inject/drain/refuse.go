package drain

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

const followInterval = 200 * time.Millisecond

// sidecarPorts are those on which the injected containers listen.
var sidecarPorts = []uint64{capture.AdminPort, capture.OutboundPort, capture.InboundPort, capture.ReadyPort, probe.Port}

// Watch runs until ctx ends. After Start, it makes the proxy refuse new inbound connections as soon as the application
// does, which can be long before it exits. A client's proxy repeats a refused connection at another endpoint, but not
// a TCP connection that this proxy has accepted.
func (p *Proxy) Watch(ctx context.Context) {
	for refuses, tick := false, time.Tick(followInterval); !refuses; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			refuses = p.started() && !p.applicationListens() && p.refuse(ctx) == nil
		}
	}
	p.Logger.Debug("the application no longer listens; the proxy refuses new connections")
	<-ctx.Done()
}

// started reports whether Start has been called, possibly by another process.
func (p *Proxy) started() bool {
	pressure, _ := os.ReadFile(filepath.Join(p.Dir, pressureFile))
	return string(pressure) == "1"
}

// applicationListens reports whether the pod listens on any port besides the sidecar's. It is also true if the sockets
// cannot be read.
func (p *Proxy) applicationListens() bool {
	all, err := readSockets(p.Net, p.Admin.Port())
	return err != nil || slices.ContainsFunc(all, func(s socket) bool {
		return s.state == listen && !slices.Contains(sidecarPorts, s.local.port)
	})
}

// refuse closes the proxy's inbound listeners. Their connections stay open.
func (p *Proxy) refuse(ctx context.Context) error {
	_, err := p.admin(ctx, http.MethodPost, "/drain_listeners?inboundonly")
	return err
}
