// Package socket opens the agent's Unix socket, and identifies the process at the other end of each connection from
// kernel credentials. It also limits connections per user and per pod. Authorization is left to its callers.
package socket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/sys"
)

// Peer is the process at the other end of a connection, as the kernel recorded it at connection time.
type Peer struct {
	UID, GID uint32
	PID      int32 // in our PID namespace; 0 if the peer is not visible from there

	// Start distinguishes processes that reuse a PID. It is the process's start time in clock ticks since boot or, if
	// that is unknown, a random number unique to the connection with the highest bit set.
	Start uint64

	// PIDFD refers to that very process, even after its PID has been given to another. It is closed with the
	// connection; use it through SyscallConn. Nil where the kernel has no SO_PEERPIDFD (before Linux 6.5) or the
	// process had already ended.
	PIDFD *os.File

	// PodUID is the pod that the process runs in, and PodError the reason why there is none. Both are set only by
	// Credentials with Pods.
	PodUID   string
	PodError error

	// For names the workload that the process acts for as a broker. It is empty if the process acts for itself.
	For string

	// Volume is set if the process is the CSI driver, and writes the files of a volume. PodUID is then the volume's
	// pod, and Start is unique to the connection.
	Volume bool

	executable sys.FileID // see SameExecutable
	unverified bool       // the kernel supports pidfds and gave none, so PID may already belong to another process
}

// Caller names the unit among which the socket's limits are shared: the peer's pod or, without one, its user.
func (p Peer) Caller() string {
	if p.PodUID != "" {
		return "pod " + p.PodUID
	}
	return "user " + strconv.FormatUint(uint64(p.UID), 10)
}

// Credentials are gRPC server credentials that identify the peer through the kernel. They add no encryption.
type Credentials struct {
	Limit *Limit // of connections; nil = none
	Pods  *Pods  // attributes connections to pods; optional

	Executables bool // record each peer's executable, for Peer.SameExecutable
}

// ServerHandshake asks the kernel for the peer's credentials.
func (cr Credentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	raw := limits.Unwrap(c)
	p, err := peerOfConn(raw)
	if err != nil {
		return nil, nil, err
	}
	if cr.Executables {
		p.executable = executableOf(p)
	}
	if cr.Pods != nil {
		p.PodUID, p.PodError = cr.Pods.Of(p)
		cr.Pods.attributeVolume(&p, raw.RemoteAddr())
	}
	conn := &peerConn{Conn: c, peer: p}
	if p.PodUID != "" { // pods choose their own UIDs, so they are limited by pod
		conn.pods = cr.Pods
		err = cr.Pods.enter(conn)
	} else if cr.Limit != nil {
		conn.limit = cr.Limit
		err = cr.Limit.enter(p.UID)
	}
	if err != nil {
		if p.PIDFD != nil {
			p.PIDFD.Close()
		}
		return nil, nil, err
	}
	return conn, Info{credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}, p, raw}, nil
}

// ClientHandshake is not supported: these credentials are for the server.
func (Credentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("peer credentials are for servers only")
}

// Info names the protocol.
func (Credentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "unix_peercred"}
}

// Clone returns the same credentials; they have no state.
func (c Credentials) Clone() credentials.TransportCredentials { return c }

// OverrideServerName does nothing on a server.
func (Credentials) OverrideServerName(string) error { return nil }

// peerConn releases its connection slot and pidfd when it is closed.
type peerConn struct {
	net.Conn
	peer  Peer
	pods  *Pods  // counts a pod's connection; otherwise nil
	limit *Limit // counts any other, unless it is nil
	once  sync.Once
}

// Close closes the connection and the peer's pidfd.
func (c *peerConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		if c.pods != nil {
			c.pods.leave(c)
		} else if c.limit != nil {
			c.limit.leave(c.peer.UID)
		}
		if c.peer.PIDFD != nil {
			err = errors.Join(err, c.peer.PIDFD.Close())
		}
	})
	return err
}

// Info carries the peer of a connection to the handlers of its calls.
type Info struct {
	credentials.CommonAuthInfo
	Peer Peer
	conn net.Conn
}

// Conn returns the accepted connection, which the server reads and closes.
func (i Info) Conn() net.Conn { return i.conn }

// Caller implements limits.Identified. Root outside a pod has no limit on its calls.
func (i Info) Caller() limits.Caller {
	return limits.Caller{Name: i.Peer.Caller(), Unlimited: i.Peer.PodUID == "" && i.Peer.UID == 0}
}

// AuthType names the kind of authentication.
func (Info) AuthType() string { return "unix_peercred" }

// simulatedConn is a connection of a simulated host, which takes the place of the kernel.
type simulatedConn interface{ PeerCredentials() sys.Credentials }

// credentialsOf asks the kernel for a connection's peer. If pidfd is set, it also asks for a pidfd.
func credentialsOf(c net.Conn, pidfd bool) (cred sys.Credentials, err error) {
	if simulated, ok := c.(simulatedConn); ok {
		return simulated.PeerCredentials(), nil
	}
	sc, ok := c.(*net.UnixConn)
	if !ok {
		return cred, fmt.Errorf("connection of type %T is not a Unix socket; cannot identify its peer", c)
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return cred, fmt.Errorf("reading peer credentials: %w", err)
	}
	var credErr error
	err = raw.Control(func(fd uintptr) { cred, credErr = sys.PeerCredentials(fd, pidfd) })
	if err := errors.Join(err, credErr); err != nil {
		return cred, fmt.Errorf("reading peer credentials: %w", err)
	}
	return cred, nil
}

// peerOfConn returns a connection's peer, without its pod. The caller must close its PIDFD.
func peerOfConn(c net.Conn) (Peer, error) {
	cred, err := credentialsOf(c, true)
	if err != nil {
		return Peer{}, err
	}
	p := Peer{UID: cred.UID, GID: cred.GID, PID: cred.PID, unverified: cred.Unverified}
	if cred.PIDFD >= 0 {
		p.PIDFD = os.NewFile(uintptr(cred.PIDFD), "pidfd")
	}
	p.Start = startOf(p)
	return p, nil
}

// unknownStart returns a Peer.Start that matches no process: a random number with the highest bit set.
func unknownStart() uint64 { return random.Uint64() | 1<<63 }

// startOf returns the value for Peer.Start.
func startOf(p Peer) uint64 {
	unknown := unknownStart()
	if p.PID <= 0 || p.unverified {
		return unknown
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID))
	if err != nil {
		return unknown
	}
	if p.PIDFD != nil && !alive(p.PIDFD) { // its PID may have been reused
		return unknown
	}
	start, ok := startTime(string(stat))
	if !ok {
		return unknown
	}
	return start
}

// Alive reports whether PID still belongs to the process that connected. Call it after reading from /proc/PID.
func (p Peer) Alive() bool { return startOf(p) == p.Start }

// startTime reads field 22 of /proc/PID/stat. Field 2, in parentheses, is the program's name and may contain anything.
func startTime(stat string) (uint64, bool) {
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) < 20 {
		return 0, false
	}
	n, err := strconv.ParseUint(fields[19], 10, 63)
	return n, err == nil
}

// alive reports whether a pidfd's process is still running.
func alive(pidfd *os.File) bool {
	raw, err := pidfd.SyscallConn()
	if err != nil {
		return false
	}
	var exited bool
	err = raw.Control(func(fd uintptr) { exited = sys.PIDFDExited(fd) })
	return err == nil && !exited
}

// PeerOf returns the peer that a gRPC call comes from; ok is false if the connection was not made with Credentials.
func PeerOf(ctx context.Context) (p Peer, ok bool) {
	if gp, found := peer.FromContext(ctx); found {
		if info, is := gp.AuthInfo.(Info); is {
			return info.Peer, true
		}
	}
	return Peer{}, false
}

// Exited reports whether the process with this PID and Peer.Start is known to have exited. It is false if unsure.
func Exited(pid int32, start uint64) bool {
	if pid <= 0 || start>>63 != 0 {
		return false
	}
	if sys.Exited(int(pid)) {
		return true
	} // /proc may hide other users' processes
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	actual, ok := startTime(string(stat))
	return ok && actual != start
}
