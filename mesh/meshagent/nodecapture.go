package meshagent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/sds/socket"
)

// Capture rules redirect a pod's traffic to its proxy. The installer, which is part of the CSI driver, sets them up.
// The agent only checks which pod is asking, and relays the request.

// captureBurst is how many requests a pod can pass to the installer at once. After that it gets one a second.
const captureBurst = 3

// serveCapture relays the capture requests of injected pods to the installer, until ctx is canceled.
func (n *node) serveCapture(ctx context.Context) error {
	s := n.settings
	if s.Node.CaptureInstaller == "" {
		return nil
	}
	l, err := socket.ListenWithLock(filepath.Join(filepath.Dir(s.Socket), capture.SocketName),
		filepath.Join(s.Node.StateDir, "capture.lock"))
	if err != nil {
		return fmt.Errorf("serving capture requests: %w", err)
	}
	credentials := socket.Credentials{Limit: socket.NewLimit(), Pods: n.conns}
	rate := limits.NewRate[string](time.Second, captureBurst)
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
			n.relayCapture(ctx, limits.Unwrap(conn).(*net.UnixConn), info.(socket.Info).Peer, rate)
		})
	})
	return nil
}

// relayCapture passes one request to the installer, if its pod has the injection's label and is within its rate.
func (n *node) relayCapture(ctx context.Context, conn *net.UnixConn, from socket.Peer, rate *limits.Rate[string]) {
	log := limits.Logger(n.config.Logger, from.Caller()).With("caller", from.Caller())
	err := capture.Relay(ctx, conn, n.settings.Node.CaptureInstaller, func() error {
		p, err := n.podOf(ctx, from)
		if err != nil {
			return err
		}
		spec := p.spec.Load()
		log = log.With("pod", spec.Namespace+"/"+spec.Name)
		// In any other pod, the rules could divert traffic around another mesh's proxy.
		if spec.Labels[capture.Label] != capture.ByNode {
			return capture.Refuse(fmt.Sprintf("the pod lacks the label %s=%s, which injection adds; recreate the pod",
				capture.Label, capture.ByNode))
		}
		if _, ok := rate.Allow(p.uid); !ok {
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

// guardWaypoint has the installer admit only ztunnel to a waypoint. ctx is the context of the waypoint's ADS stream.
func (s *Settings) guardWaypoint(ctx context.Context) error {
	if s.Node == nil || s.Node.CaptureInstaller == "" {
		return capture.Refuse("its agent has no capture installer, which the chart adds with mesh.injection")
	}
	caller, _ := peer.FromContext(ctx) // the stream was attested, so it has a peer with a socket.Info
	info, _ := caller.AuthInfo.(socket.Info)
	conn, ok := info.Conn().(*net.UnixConn)
	if !ok {
		return capture.Refuse("its connection to the agent is no Unix socket")
	}
	return capture.GuardWaypoint(ctx, conn, s.Node.CaptureInstaller)
}
