package portforward

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/chancery-project/chancery/admin/client"
)

// errorWait is how long the kubelet's explanation may arrive after the end of the data.
const errorWait = time.Second

// forward connects to a port on a pod's loopback interface. Any failure but a refusal of the user marks the pod as
// unreachable.
func (c *cluster) forward(ctx context.Context, p pod) (net.Conn, error) {
	type result struct {
		conn net.Conn
		err  error
	}
	done := make(chan result)
	go func() { // client-go's dialers take no context
		conn, err := c.openTunnel(p)
		select {
		case done <- result{conn, err}:
		case <-ctx.Done():
			if err == nil {
				conn.Close()
			}
		}
	}()
	var r result
	select {
	case r = <-done:
	case <-ctx.Done():
		r.err = ctx.Err()
	}
	if r.err == nil {
		return r.conn, nil
	}
	err := c.explain("forwarding a port", r.err)
	if !refusesUser(r.err) {
		err = client.Unreachable(err)
	}
	return nil, err
}

// refusesUser reports whether the API server rejected the user's credentials or permissions.
func refusesUser(err error) bool { return apierrors.IsUnauthorized(err) || apierrors.IsForbidden(err) }

// upgrade opens a multiplexed connection over WebSocket, or over SPDY for older API servers and proxies.
func (c *cluster) upgrade(name string) (httpstream.Connection, error) {
	url := c.client.Post().Namespace(c.namespace).Resource("pods").Name(name).SubResource("portforward").URL()
	dialer, err := portforward.NewSPDYOverWebsocketDialerForStreaming(url, c.config)
	if err != nil {
		return nil, err
	}
	conn, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	failure, refused := errors.AsType[*httpstream.UpgradeFailureError](err)
	if !refused && !httpstream.IsHTTPSProxyError(err) {
		return conn, err
	}
	transport, upgrader, err := spdy.RoundTripperFor(c.config)
	if err != nil {
		return nil, err
	}
	conn, _, err = spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, url).
		Dial(portforward.PortForwardProtocolV1Name)
	if err != nil && refused && refusesUser(failure.Cause) {
		return nil, failure.Cause // SPDY's error has lost its type
	}
	return conn, err
}

// openTunnel opens the two streams of a forwarded port: one for the kubelet's errors, and one for the data.
func (c *cluster) openTunnel(p pod) (net.Conn, error) {
	conn, err := c.upgrade(p.name)
	if err != nil {
		return nil, err
	}
	var streams [2]httpstream.Stream
	for i, kind := range []string{corev1.StreamTypeError, corev1.StreamTypeData} {
		headers := http.Header{}
		headers.Set(corev1.StreamType, kind)
		headers.Set(corev1.PortHeader, strconv.Itoa(int(p.port)))
		headers.Set(corev1.PortForwardRequestIDHeader, "0")
		if streams[i], err = conn.CreateStream(headers); err != nil {
			conn.Close()
			return nil, err
		}
	}
	streams[0].Close() // only the kubelet writes errors
	return newTunnel(conn, streams[0], streams[1]), nil
}

// tunnel is a forwarded connection. It passes the data through a net.Pipe, because streams have no deadlines.
type tunnel struct {
	net.Conn
	failed chan struct{} // closed when the error stream has ended, after reason is set
	reason string        // the kubelet's error message; empty if it sent none
}

// newTunnel starts three goroutines: one reads the kubelet's error, and two copy the data between the stream and the
// far end of the pipe. The last one closes conn, once the error has arrived or errorWait has passed.
func newTunnel(conn io.Closer, errs io.Reader, data httpstream.Stream) *tunnel {
	near, far := net.Pipe()
	t := &tunnel{Conn: near, failed: make(chan struct{})}
	go func() {
		message, _ := io.ReadAll(io.LimitReader(errs, 4096))
		t.reason = strings.TrimSpace(string(message))
		close(t.failed)
		if t.reason != "" {
			far.Close()
		}
	}()
	go func() {
		_, _ = io.Copy(far, data) // the reader of near sees the end, whatever its cause
		far.Close()
	}()
	go func() {
		_, _ = io.Copy(data, far)
		_ = data.Reset()
		select {
		case <-t.failed:
		case <-time.After(errorWait):
		}
		far.Close()
		conn.Close()
	}()
	return t
}

func (t *tunnel) Read(p []byte) (int, error) {
	n, err := t.Conn.Read(p)
	if err == io.EOF {
		err = t.cause(err)
	}
	return n, err
}

func (t *tunnel) Write(p []byte) (int, error) {
	n, err := t.Conn.Write(p)
	if err == io.ErrClosedPipe {
		err = t.cause(err)
	}
	return n, err
}

// cause returns the kubelet's reason for closing the tunnel, such as a refused connection, or else err.
func (t *tunnel) cause(err error) error {
	select {
	case <-t.failed:
		if t.reason != "" {
			return errors.New(t.reason)
		}
	case <-time.After(errorWait):
	}
	return err
}
