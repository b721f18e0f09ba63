package capture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// SocketName is the socket, beside the node agent's own, on which a pod requests capture.
const SocketName = "capture.sock"

const (
	// maxMessage has room for the longest lists.
	maxMessage = 8 << 10
	// exchangeTimeout limits one request, on each side of both sockets.
	exchangeTimeout = 30 * time.Second
	retryInterval   = time.Second
)

// request asks for capture with some exclusions, or for the rule of a waypoint instead.
type request struct {
	Exclusions
	Waypoint bool `json:"waypoint,omitempty"`
}

// reply answers a request.
type reply struct {
	Installed bool   `json:"installed,omitempty"`
	Error     string `json:"error,omitempty"`
	Final     bool   `json:"final,omitempty"` // the error is a Refusal
}

// Refusal is a failure that repeating the request does not cure.
type Refusal struct{ error }

// Refuse returns a Refusal.
func Refuse(reason string) error { return Refusal{errors.New(reason)} }

// Request asks the node agent to capture the caller's network namespace. It returns nil only once the agent has
// installed the rules. It retries until the agent refuses or ctx is canceled, and reports each new reason for waiting.
// It does not wait in a sandbox that cannot connect to the agent.
func Request(ctx context.Context, socket string, e Exclusions, waiting func(error)) error {
	for last := ""; ; {
		err := exchange(ctx, socket, request{Exclusions: e}, nil)
		if err == nil || errors.As(err, new(Refusal)) {
			return err
		}
		dial, ok := errors.AsType[*net.OpError](err)
		if ok && dial.Op == "dial" && sharedIntoSandbox(filepath.Dir(socket)) {
			return fmt.Errorf("cannot ask the node's agent from this pod, which gets its volumes through a sandbox's "+
				"file server: %w. %s", err, sandboxAdvice)
		}
		if ctx.Err() == nil && err.Error() != last {
			last = err.Error()
			waiting(err)
		}
		if !clock.Sleep(ctx, retryInterval) {
			return ctx.Err()
		}
	}
}

// Relay answers the request on a pod's connection, which the caller closes. If authorize agrees, it passes the
// connection to the Installer on that socket. It needs no privilege.
func Relay(ctx context.Context, pod *net.UnixConn, installer string, authorize func() error) error {
	pod.SetDeadline(time.Now().Add(exchangeTimeout))
	e, err := readRequest(pod)
	if err == nil {
		err = authorize()
	}
	if err == nil {
		err = exchange(ctx, installer, request{Exclusions: e.Exclusions}, pod)
	}
	writeReply(pod, err)
	return err
}

// GuardWaypoint has the Installer on a socket admit only ztunnel to the listener of the waypoint that made a connection.
// It redirects nothing, and may be repeated.
func GuardWaypoint(ctx context.Context, waypoint *net.UnixConn, installer string) error {
	return exchange(ctx, installer, request{Waypoint: true}, waypoint)
}

// exchange sends one request, preceded by the descriptor of a pod's connection if there is one.
func exchange(ctx context.Context, socket string, e request, pod *net.UnixConn) error {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()
	if pod != nil {
		err = sendConn(conn.(*net.UnixConn), pod)
	}
	if err == nil {
		err = json.NewEncoder(conn).Encode(e)
	}
	var r reply
	if err == nil {
		err = json.NewDecoder(io.LimitReader(conn, maxMessage)).Decode(&r)
	}
	switch {
	case err != nil:
		return fmt.Errorf("no answer from %s: %w", socket, err)
	case r.Installed:
		return nil
	case r.Final:
		return Refuse(r.Error)
	}
	return errors.New(r.Error)
}

// readRequest decodes and validates a request.
func readRequest(r io.Reader) (e request, _ error) {
	d := json.NewDecoder(io.LimitReader(r, maxMessage))
	d.DisallowUnknownFields() // a newer pod waits for an agent that knows all that it asks for
	if err := d.Decode(&e); err != nil {
		return e, fmt.Errorf("reading the capture request: %.200s", err)
	}
	invalid := func(p netip.Prefix) bool { return !p.IsValid() || p.Addr().Is4In6() }
	tooMany := max(len(e.InboundPorts), len(e.OutboundPorts), len(e.OutboundNetworks)) > maxExclusions
	zeroPort := slices.Contains(e.InboundPorts, 0) || slices.Contains(e.OutboundPorts, 0)
	if tooMany || zeroPort || slices.ContainsFunc(e.OutboundNetworks, invalid) {
		return e, Refuse("the capture request has invalid or too many exclusions")
	}
	return e, nil
}

func writeReply(w io.Writer, err error) {
	r := reply{Installed: err == nil}
	if err != nil {
		r.Error = fmt.Sprintf("%.1000s", err)
		r.Final = errors.As(err, new(Refusal))
	}
	_ = json.NewEncoder(w).Encode(r) // a caller without a reply asks again
}

// Accept calls handle for each connection, until ctx is canceled. It closes the listener.
func Accept[Conn net.Conn](ctx context.Context, l net.Listener, handle func(Conn)) {
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for ctx.Err() == nil {
		if conn, err := l.Accept(); err == nil {
			handle(conn.(Conn))
		} else if ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond) // out of descriptors or memory
		}
	}
}
