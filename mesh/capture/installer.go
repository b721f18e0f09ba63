package capture

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/sds/socket"
)

// Installer is the privileged process that installs rules for the node agent. Pods cannot reach it.
//
// The agent passes it a pod's connection. The kernel creates the accepted end of a Unix socket in the network namespace
// of the end that connected, so the connection itself determines the namespace: a request names no PID and no path.
type Installer struct {
	// Node are the node's addresses, by which its network namespace is recognized.
	Node []netip.Addr
}

// Serve answers the agent on a socket that only this user can open, until ctx is canceled.
func (in Installer) Serve(ctx context.Context, path string) error {
	l, err := socket.Listen(path)
	if err != nil {
		return err
	}
	if err := sys.ChmodSocket(path, 0o600); err != nil {
		l.Close()
		return err
	}
	Accept(ctx, l, func(agent *net.UnixConn) { // one at a time
		defer agent.Close()
		agent.SetDeadline(time.Now().Add(exchangeTimeout))
		writeReply(agent, in.install(agent))
	})
	return nil
}
