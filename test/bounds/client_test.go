package bounds

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// caller is a listener and the credentials that it is called with.
type caller struct {
	name, address   string
	token           string
	certificate     []tls.Certificate
	uid             int    // on a Unix socket; zero for the test's own
	from            string // the source address, on loopback
	unauthenticated bool   // it has no credential
	// admin callers send only what must be refused, because an RPC would act on anything else.
	admin bool
}

func (c caller) isSocket() bool { return strings.HasPrefix(c.address, "/") }

func (c caller) dial(ctx context.Context, _, _ string) (conn net.Conn, err error) {
	if !c.isSocket() {
		from := &net.TCPAddr{IP: net.ParseIP(cmp.Or(c.from, "127.0.0.2"))}
		return (&net.Dialer{LocalAddr: from}).DialContext(ctx, "tcp", c.address)
	}
	if c.uid == 0 {
		return net.Dial("unix", c.address)
	}
	// The kernel reports the user of the thread that connects.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	become := func(uid int) {
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, ^uintptr(0), uintptr(uid), ^uintptr(0)); errno != 0 {
			panic(errno)
		}
	}
	become(c.uid)
	defer become(0)
	return net.Dial("unix", c.address)
}

// client speaks gRPC over plain HTTP/2, so that it can send what a gRPC client would not.
type client struct {
	caller
	*http.Transport
}

func (c caller) connect() client {
	t := &http.Transport{
		DialContext: c.dial, Protocols: new(http.Protocols), MaxConnsPerHost: 1,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, Certificates: c.certificate},
	}
	t.Protocols.SetHTTP2(true)
	t.Protocols.SetUnencryptedHTTP2(true)
	return client{c, t}
}

// call returns a call's status, which is OK once a response begins unless toEnd is set. An error means that the
// connection failed, which is no clear refusal.
func (c client) call(ctx context.Context, method string, body io.Reader, toEnd bool) (*status.Status, error) {
	scheme := "https"
	if c.isSocket() && c.certificate == nil {
		scheme = "http"
	}
	r := must(http.NewRequestWithContext(ctx, http.MethodPost, scheme+"://localhost"+method, body))
	r.Header = http.Header{"Content-Type": {"application/grpc"}, "Workload.spiffe.io": {"true"},
		"Broker.spiffe.io": {"true"}}
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if n, _ := resp.Body.Read(make([]byte, 1)); n > 0 && !toEnd {
		return status.New(codes.OK, ""), nil
	}
	_, err = io.Copy(io.Discard, resp.Body)
	field := func(name string) string { return cmp.Or(resp.Header.Get(name), resp.Trailer.Get(name)) }
	code, missing := strconv.Atoi(field("Grpc-Status"))
	if missing != nil {
		return nil, fmt.Errorf("no status: %w", cmp.Or(err, missing))
	}
	return status.New(codes.Code(code), must(url.PathUnescape(field("Grpc-Message")))), nil
}

// send is call with retries on a new connection: the admin listener closes one after a few refusals.
func (c client) send(ctx context.Context, method string, r request) (st *status.Status, err error) {
	for range 4 {
		if st, err = c.call(ctx, method, bytes.NewReader(r.body), r.refused); err == nil {
			break
		}
	}
	return st, err
}

// stalled is a body that stops after some bytes, until it is closed or its context is canceled.
type stalled struct {
	data  *bytes.Reader
	ctx   context.Context
	close context.CancelFunc
}

func stall(ctx context.Context, data []byte) *stalled {
	s := &stalled{data: bytes.NewReader(data)}
	s.ctx, s.close = context.WithCancel(ctx)
	return s
}

func (s *stalled) Read(p []byte) (int, error) {
	if s.data.Len() > 0 {
		return s.data.Read(p)
	}
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}

func (s *stalled) Close() error {
	s.close()
	return nil
}

// post returns the status and the start of the response to an HTTP request.
func (c caller) post(ctx context.Context, url string, body []byte) (int, string, error) {
	t := &http.Transport{DialContext: c.dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		ExpectContinueTimeout: timeout}
	defer t.CloseIdleConnections()
	r := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body)))
	// Without Expect, an early refusal would race with the reset of a connection that has unread data.
	r.Header = http.Header{"Content-Type": {"application/json"}, "Expect": {"100-continue"}}
	resp, err := t.RoundTrip(r)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
	return resp.StatusCode, string(text), nil
}
