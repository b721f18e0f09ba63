package dev

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os/user"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// maxUsers bounds the agents that one dev process runs.
const maxUsers = 100

// users passes each connection of the one socket to the agent of the caller's Unix user.
type users struct {
	socket net.Listener
	start  func(uid uint32, connections net.Listener) error // starts a user's agent
	logger *slog.Logger

	mu     sync.Mutex
	agents map[uint32]*handoff
}

// agentOf returns where a user's connections go. It starts the agent if the user has none.
func (u *users) agentOf(uid uint32) (*handoff, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if to := u.agents[uid]; to != nil {
		return to, nil
	}
	if len(u.agents) >= maxUsers {
		return nil, &sds.Refused{Reason: "too_many_users", Err: fmt.Errorf("limit of %d users reached", maxUsers)}
	}
	to := newHandoff(u.socket.Addr())
	if err := u.start(uid, to); err != nil {
		return nil, err
	}
	u.agents[uid] = to
	return to, nil
}

// run serves the socket until ctx is canceled. A caller for whom no agent can start gets the reason as a gRPC error.
func (u *users) run(ctx context.Context, refusals *sds.Metrics) error {
	refuser, err := sds.NewServer(sds.Config{Attest: u.refuse, Logger: u.logger, Metrics: refusals})
	if err != nil {
		return err
	}
	refused := newHandoff(u.socket.Addr())
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return refuser.Run(ctx, refused) })
	context.AfterFunc(ctx, func() { u.socket.Close() })
	for ctx.Err() == nil {
		conn, err := u.socket.Accept()
		if err != nil {
			if ctx.Err() == nil { // for example, the process has too many open files
				u.logger.Warn("cannot accept a connection to the agent", "reason", err.Error())
				time.Sleep(time.Second)
			}
			continue
		}
		to, err := u.agentFor(conn)
		if err != nil {
			to = refused
		}
		to.pass(conn)
	}
	return g.Wait()
}

// agentFor returns where a connection goes. The agent there attests the caller again.
func (u *users) agentFor(conn net.Conn) (*handoff, error) {
	_, info, err := socket.Credentials{}.ServerHandshake(conn) // asks the kernel, and reads nothing
	if err != nil {
		return nil, err
	}
	peer := info.(socket.Info).Peer
	if peer.PIDFD != nil {
		peer.PIDFD.Close()
	}
	return u.agentOf(peer.UID)
}

// refuse is the attestor of the server that gets the connections without an agent. It always fails, with the reason.
func (u *users) refuse(_ context.Context, p socket.Peer) (sds.Source, error) {
	if _, err := u.agentOf(p.UID); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("the agent of uid %d started after this connection; reconnect", p.UID)
}

// accountOf returns the service account name of a user.
func accountOf(uid uint32) string {
	n := strconv.FormatUint(uint64(uid), 10)
	u, err := user.LookupId(n)
	if err != nil {
		return "uid-" + n
	}
	return accountName(u.Username, n)
}

// accountName returns the user name if it is a DNS-1123 label, and otherwise uid-N. No two users get the same name.
func accountName(username, uid string) string {
	if len(validation.IsDNS1123Label(username)) > 0 || strings.HasPrefix(username, "uid-") {
		return "uid-" + uid
	}
	return username
}

// handoff is a listener for connections that another listener has accepted.
type handoff struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newHandoff(addr net.Addr) *handoff {
	return &handoff{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// pass waits until Accept has taken the connection. After Close, it closes the connection.
func (h *handoff) pass(conn net.Conn) {
	select {
	case h.conns <- conn:
	case <-h.closed:
		conn.Close()
	}
}

// Accept implements net.Listener.
func (h *handoff) Accept() (net.Conn, error) {
	select {
	case conn := <-h.conns:
		return conn, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *handoff) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr implements net.Listener.
func (h *handoff) Addr() net.Addr { return h.addr }
