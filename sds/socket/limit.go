package socket

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/sys"
)

// Bounded limits the connections of a socket whose callers are not attested yet, and shares them among Unix users.
func Bounded(l net.Listener) net.Listener {
	return limits.RPCListener(l, func(c net.Conn) string {
		cred, err := credentialsOf(c, false)
		if err != nil {
			return "" // the handshake fails too
		}
		return fmt.Sprint(cred.UID)
	})
}

// Attested exempts the connection of a call from the limit of Bounded. The limits for each user and each pod still
// apply.
func Attested(ctx context.Context) { limits.Authenticated(ctx, "") }

// Limit caps the connections of each Unix user except root. Any local user can connect to the socket, and each
// connection takes two file descriptors, so without a cap one user could exhaust them and cut the agent off from its
// server.
type Limit struct {
	most int

	mu    sync.Mutex // guards conns
	conns map[uint32]int
}

// maxPerUser is high because a node's sidecars often share one user.
const maxPerUser = 4096

// NewLimit returns a limit of 4,096 connections for each user, or an eighth of our file descriptors if that is less.
func NewLimit() *Limit {
	most := maxPerUser
	if files, err := sys.MaxOpenFiles(); err == nil && files/8 < uint64(most) {
		most = max(1, int(files/8))
	}
	return &Limit{most: most, conns: map[uint32]int{}}
}

// enter counts a new connection of a user, or refuses it.
func (l *Limit) enter(uid uint32) error {
	if uid == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conns[uid] >= l.most {
		return fmt.Errorf("user %d already has %d connections", uid, l.most)
	}
	l.conns[uid]++
	return nil
}

func (l *Limit) leave(uid uint32) {
	if uid == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	collect.AddCount(l.conns, uid, -1)
}
