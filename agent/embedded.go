package agent

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/trust"
)

// Embedded is an agent in sidecar mode that shares its process with a server or with other agents. That process owns
// the socket and the metrics endpoint.
type Embedded struct{ parts *assembly }

// Embed opens an agent for a config with Identity. The credentials replace the contents of ServerRoots and TokenFile.
// The caller must call Serve, and keep other processes away from the agent's files.
func Embed(c Config, credentials Credentials, reg prometheus.Registerer, logger *slog.Logger) (*Embedded, error) {
	s, err := FromConfig(c)
	if err != nil {
		return nil, err
	}
	if s.id.IsZero() {
		return nil, errors.New("an embedded agent needs an identity")
	}
	parts, err := assemble(Host{Settings: s, Embedded: true, Metrics: reg, Logger: logger}, credentials)
	if err != nil {
		return nil, err
	}
	return &Embedded{parts}, nil
}

// Serve runs the agent until ctx is canceled. The connections of l must be those of a Unix socket.
func (e *Embedded) Serve(ctx context.Context, l net.Listener) error {
	defer e.parts.table.Close()
	return e.parts.serve(ctx, l)
}

// Current returns the agent's identity, which is nil at first, and a channel that is closed when it changes.
func (e *Embedded) Current() (*trust.Identity, <-chan struct{}) {
	return e.parts.mode.managers()[0].Current()
}
