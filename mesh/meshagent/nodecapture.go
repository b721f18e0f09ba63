package meshagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/sds/socket"
)

// Capture rules redirect a pod's traffic to its proxy. The installer, which is part of the CSI driver, sets them up.
// The agent only checks which pod is asking, and relays the request.

// captureBurst is how many requests a pod can pass to the installer at once. After that it gets one a second.
const captureBurst = 3

// captureRelay passes the capture requests of injected pods to the installer.
type captureRelay struct {
	node         agent.Node
	socket, lock string // on which pods ask
	installer    string // the installer's socket
	rate         *limits.Rate[string]
	logger       *slog.Logger
}

func newCaptureRelay(host agent.Host) *captureRelay {
	s := host.Settings
	return &captureRelay{
		node: host.Node, socket: filepath.Join(filepath.Dir(s.Socket), capture.SocketName),
		lock: filepath.Join(s.Node.StateDir, "capture.lock"), installer: s.Node.CaptureInstaller,
		rate: limits.NewRate[string](time.Second, captureBurst), logger: host.Logger,
	}
}

// run serves until ctx is canceled.
func (r *captureRelay) run(ctx context.Context) error {
	l, err := socket.ListenWithLock(r.socket, r.lock)
	if err != nil {
		return fmt.Errorf("serving capture requests: %w", err)
	}
	credentials := socket.Credentials{Limit: socket.NewLimit(), Pods: r.node.Connections()}
	var requests sync.WaitGroup
	defer requests.Wait()
	capture.Accept(ctx, socket.Bounded(l), func(conn net.Conn) {
		counted, info, err := credentials.ServerHandshake(conn)
		if err != nil {
			conn.Close()
			return
		}
		requests.Go(func() {
			defer counted.Close()
			defer context.AfterFunc(ctx, func() { counted.Close() })()
			r.relay(ctx, limits.Unwrap(conn).(*net.UnixConn), info.(socket.Info).Peer)
		})
	})
	return nil
}

// relay passes one request to the installer, if its pod has the injection's label and is within its rate.
func (r *captureRelay) relay(ctx context.Context, conn *net.UnixConn, from socket.Peer) {
	log := limits.Logger(r.logger, from.Caller()).With("caller", from.Caller())
	err := capture.Relay(ctx, conn, r.installer, func() error {
		p, err := r.node.PodOf(ctx, from)
		if err != nil {
			return err
		}
		pod := p.Info()
		log = log.With("pod", pod.Namespace+"/"+pod.Name)
		// In any other pod, the rules could divert traffic around another mesh's proxy.
		if pod.Labels[capture.Label] != capture.ByNode {
			return capture.Refuse(fmt.Sprintf("the pod lacks the label %s=%s, which injection adds; recreate the pod",
				capture.Label, capture.ByNode))
		}
		if _, ok := r.rate.Allow(pod.UID); !ok {
			return errors.New("the pod sends too many capture requests")
		}
		return nil
	})
	if err == nil {
		log.Info("captured the pod's traffic")
	} else if ctx.Err() == nil {
		log.Warn("cannot capture the pod's traffic", "reason", err.Error())
	}
}

// waypointGuard protects waypoints through the installer.
type waypointGuard struct {
	installer string // its socket; empty if the agent has none
}

// install has the installer admit only ztunnel to a waypoint. ctx is the context of the waypoint's ADS stream.
func (g waypointGuard) install(ctx context.Context) error {
	if g.installer == "" {
		return capture.Refuse("its agent has no capture installer, which the chart adds with mesh.injection")
	}
	caller, _ := peer.FromContext(ctx) // the stream was attested, so it has a peer with a socket.Info
	info, _ := caller.AuthInfo.(socket.Info)
	conn, ok := info.Conn().(*net.UnixConn)
	if !ok {
		return capture.Refuse("its connection to the agent is no Unix socket")
	}
	return capture.GuardWaypoint(ctx, conn, g.installer)
}
