package world

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/internal/sys"
)

const (
	// connectTimeout is how long Linux tries to connect to an address that drops all packets.
	connectTimeout = 127 * time.Second

	bufferSize = 16 << 10
	backlog    = 1024
)

// sockets has the sockets of a world.
type sockets struct {
	mu        sync.Mutex
	listeners map[string]*listener // by HOST:PORT or path
	conns     map[*link]struct{}
	names     map[string][]*Host // by DNS name, and by the address of a load balancer
	turn      int                // of the load balancers
	port      uint16             // the last one that was given out
}

// route points a DNS name, or the address of a load balancer, at hosts.
func (n *sockets) route(name string, to []*Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.names == nil {
		n.names = map[string][]*Host{}
	}
	n.names[strings.TrimSuffix(name, ".")] = to
}

func (n *sockets) addressesOf(name string) (all []netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.names[strings.TrimSuffix(name, ".")] {
		all = append(all, h.Addr)
	}
	return all
}

// find returns the listener at an address, or nil. Under a name, the hosts that listen take turns.
func (n *sockets) find(address string) *listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	name, port, _ := net.SplitHostPort(address)
	all := n.names[strings.TrimSuffix(name, ".")]
	for range all {
		n.turn++
		if l := n.listeners[net.JoinHostPort(all[n.turn%len(all)].Addr.String(), port)]; l != nil && l.host.alive() {
			return l
		}
	}
	return n.listeners[address]
}

// reset closes the connections of a host, or all of them for nil.
func (n *sockets) reset(h *Host) {
	n.mu.Lock()
	var all []*link
	for c := range n.conns {
		if h == nil || c.from == h || c.to == h {
			all = append(all, c)
		}
	}
	n.mu.Unlock()
	for _, c := range all {
		if h == nil || c.from == h {
			c.Close()
		}
		c.accepted.Close()
	}
}

func (h *Host) alive() bool { return h.killed.Get() == Working }

// Listen implements network.SimulatedHost. The host part of a TCP address is ignored, because each host has one
// address.
func (h *Host) Listen(network, address string) (net.Listener, error) {
	n := &h.world.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &listener{host: h, queue: make(chan net.Conn, backlog), closed: make(chan struct{})}
	if network == "unix" {
		l.addr = &net.UnixAddr{Name: address, Net: network}
		if err := makeSocketFile(address); err != nil {
			return nil, err
		}
	} else {
		at, err := netip.ParseAddrPort("0.0.0.0" + address[max(0, strings.LastIndex(address, ":")):])
		if err != nil {
			return nil, err
		}
		l.addr = n.tcpAddr(h, at.Port())
	}
	if n.listeners[l.addr.String()] != nil {
		return nil, syscall.EADDRINUSE
	}
	if n.listeners == nil {
		n.listeners = map[string]*listener{}
		n.conns = map[*link]struct{}{}
	}
	n.listeners[l.addr.String()] = l
	return l, nil
}

// makeSocketFile creates the file of a Unix socket, whose type and mode the programs check.
func makeSocketFile(path string) error {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return err
	}
	l.SetUnlinkOnClose(false)
	return l.Close()
}

// tcpAddr returns an address of a host, with a new port for 0. n.mu is held.
func (n *sockets) tcpAddr(h *Host, port uint16) net.Addr {
	if port == 0 {
		n.port++
		port = 1<<15 | n.port
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(h.Addr, port))
}

// Dial implements network.SimulatedHost.
func (h *Host) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return h.dial(ctx, network, strings.TrimPrefix(strings.TrimPrefix(address, "unix:"), "//"), uint32(os.Getuid()))
}

// dial connects as a user, which matters for Unix sockets.
func (h *Host) dial(ctx context.Context, network, address string, uid uint32) (net.Conn, error) {
	n := &h.world.network
	local := network == "unix"
	if at, err := netip.ParseAddrPort(address); err == nil && at.Addr().IsLoopback() {
		address = netip.AddrPortFrom(h.Addr, at.Port()).String()
		local = true
	}
	l := h.diverted(n.find(address), address)
	route := path{&h.killed}
	if !local {
		route = append(route, &h.Link)
	}
	if l != nil {
		route = append(route, &l.host.killed)
	}
	if l != nil && !local {
		route = append(route, &l.host.Link, &l.host.site.Network)
		if h.site != l.host.site {
			route = append(route, &h.Uplink, &h.site.Uplink, &l.host.site.Uplink)
		}
	}
	err := route.pass(ctx, connectTimeout)
	if err == nil && l == nil {
		err = syscall.ECONNREFUSED
	}
	if err != nil {
		return nil, fmt.Errorf("dial %s %s: %w", network, address, err)
	}
	return l.connect(h, route, uid)
}

type listener struct {
	host    *Host
	addr    net.Addr
	queue   chan net.Conn
	closing sync.Once
	closed  chan struct{}
}

func (l *listener) connect(from *Host, route path, uid uint32) (net.Conn, error) {
	near, far := pipe()
	n := &from.world.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[l.addr.String()] != l || len(l.queue) == backlog {
		return nil, fmt.Errorf("dial %s: %w", l.addr, syscall.ECONNREFUSED)
	}
	local := l.addr
	if local.Network() == "tcp" {
		local = n.tcpAddr(from, 0)
	}
	c := &link{end: end{near, local, l.addr}, from: from, to: l.host, route: route, closed: make(chan struct{})}
	c.accepted = &end{far, l.addr, local}
	if local.Network() == "unix" {
		c.accepted = unixEnd{c.accepted, uid}
	}
	n.conns[c] = struct{}{}
	l.queue <- c.accepted
	return c, nil
}

// pipe returns the two ends of a buffered connection.
func pipe() (near, far net.Conn) {
	l := bufconn.Listen(bufferSize)
	accepted := make(chan net.Conn)
	go func() {
		c, _ := l.Accept() // fails only after Close
		accepted <- c
	}()
	near, _ = l.Dial()
	return near, <-accepted
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.closing.Do(func() {
		n := &l.host.world.network
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.listeners, l.addr.String())
		close(l.closed)
		for {
			select {
			case c := <-l.queue:
				c.Close()
			default:
				return
			}
		}
	})
	return nil
}

// end is one end of a connection.
type end struct {
	net.Conn
	local, remote net.Addr
}

func (e *end) LocalAddr() net.Addr  { return e.local }
func (e *end) RemoteAddr() net.Addr { return e.remote }

// unixEnd is the server's end of a Unix socket. Its peer is this process, under the user ID that the dialer chose.
type unixEnd struct {
	net.Conn
	uid uint32
}

// PeerCredentials tells sds/socket what the kernel would.
func (e unixEnd) PeerCredentials() sys.Credentials {
	return sys.Credentials{UID: e.uid, GID: e.uid, PID: int32(os.Getpid()), PIDFD: -1}
}

// link is the client's end of a connection. Once it has lost a packet, it stays silent, and never reports that its
// peer is gone.
type link struct {
	end
	accepted net.Conn
	from, to *Host
	route    path
	lost     atomic.Bool
	closing  sync.Once
	closed   chan struct{}
}

func (c *link) drops() bool {
	if c.route.has(Hanging) {
		c.lost.Store(true)
	}
	return c.lost.Load()
}

func (c *link) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.drops() {
		<-c.closed
		return 0, net.ErrClosed
	}
	if os.IsTimeout(err) { // bufconn has an error of its own
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

func (c *link) Write(p []byte) (int, error) {
	if c.drops() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c *link) Close() error {
	c.closing.Do(func() {
		close(c.closed)
		n := &c.from.world.network
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.conns, c)
	})
	return c.Conn.Close()
}

// detour sends the connections for one CA to another host.
type detour struct {
	from *CA
	to   *Host
}

// Divert ends the host's connections to other hosts, and sends those that it makes to a CA's replicas to another host
// from now on. A nil CA ends that.
func (h *Host) Divert(from *CA, to *Host) {
	h.detour.Store(&detour{from, to})
	n := &h.world.network
	n.mu.Lock()
	all := slices.Collect(maps.Keys(n.conns))
	n.mu.Unlock()
	for _, c := range all {
		if c.from == h && c.to != h {
			c.Close()
			c.accepted.Close()
		}
	}
}

// diverted returns the listener that the host reaches instead of l, which may be nil.
func (h *Host) diverted(l *listener, address string) *listener {
	d := h.detour.Load()
	name, port, _ := net.SplitHostPort(address)
	if d == nil || d.from == nil {
		return l
	}
	isTarget := func(r *Replica) bool { return r.Addr.String() == name || (l != nil && l.host == r.Host) }
	if name == d.from.balancer || slices.ContainsFunc(d.from.Replicas, isTarget) {
		return h.world.network.find(net.JoinHostPort(d.to.Addr.String(), port))
	}
	return l
}
