package ads

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/sds/socket"
)

const (
	// guardTimeout limits an attempt to install the rule that admits only ztunnel, and is the pause before the next
	// one.
	guardTimeout = 5 * time.Second
	// guardBurst is how many attempts a pod gets at once. After that it gets one a second.
	guardBurst = 3
)

// waypointGuard has the state of the rule that admits only ztunnel to a waypoint. Without the rule, the waypoint still
// serves.
type waypointGuard struct {
	mu      sync.Mutex
	problem string // why the rule is missing, or empty
}

// try installs the rule. It reports whether it has succeeded or was refused for good.
func (g *waypointGuard) try(ctx context.Context, install func(context.Context) error) (settled bool) {
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	err := install(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.problem = ""
	if err != nil {
		g.problem = fmt.Sprintf("any process in its pod can claim a caller's identity, because %.200s", err)
	}
	return err == nil || errors.As(err, new(capture.Refusal))
}

// retry repeats try until ctx is canceled. The installer may start later than the agent.
func (g *waypointGuard) retry(ctx context.Context, install func(context.Context) error) {
	for clock.Sleep(ctx, guardTimeout) {
		if g.try(ctx, install) {
			return
		}
	}
}

// missing says why the last attempt failed, or returns "".
func (g *waypointGuard) missing() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.problem
}

// installGuard installs the rule in the caller's pod, unless that pod has used up its attempts.
func (s *Server) installGuard(ctx context.Context) error {
	peer, _ := socket.PeerOf(ctx)
	if _, ok := s.guards.Allow(peer.Caller()); !ok {
		return errors.New("the proxy connects too often")
	}
	return s.cfg.GuardWaypoint(ctx)
}
