package client

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const (
	refreshEvery   = 2 * time.Second // between the checks of a Directory during one session
	refreshTimeout = 3 * time.Second
	// replacedGrace is how long a replaced connection stays open for its calls.
	replacedGrace = 10 * time.Minute
)

// session sends the calls of a Conn to one server over TLS. The server checks the client's certificate on every call,
// and TLS cannot change it, so the session replaces its connection whenever the certificate has changed.
type session struct {
	server  string
	options Options
	source  source

	closed context.Context // canceled by close
	cancel func()

	mu        sync.Mutex // guards the rest
	conn      *grpc.ClientConn
	shown     *credential // the credential that conn has presented
	refreshed time.Time   // when a managed Directory was last checked
}

// dialSession connects to a server at HOST:PORT, and returns a Conn whose calls go through a session.
func dialSession(ctx context.Context, server string, o Options) (*Conn, error) {
	from, err := openSource(o)
	if err != nil {
		return nil, err
	}
	s := &session{server: server, options: o, source: from}
	s.closed, s.cancel = context.WithCancel(context.Background())
	if _, err := s.current(ctx); err != nil {
		s.close()
		return nil, err
	}
	// This connection never connects: its interceptors pass each call to the current one.
	conn, err := NewConn(server, "passthrough:///"+server, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(s.unary), grpc.WithStreamInterceptor(s.stream))
	if err != nil {
		s.close()
		return nil, err
	}
	conn.OnClose = s.close
	return conn, nil
}

func (s *session) close() {
	s.cancel()
	s.source.close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil {
		s.conn.Close()
	}
}

// current returns a connection with the current certificate. If the credential is in a managed Directory, it first has
// the server refresh the files, at most once in refreshEvery.
func (s *session) current(ctx context.Context) (*grpc.ClientConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Err() != nil {
		return nil, net.ErrClosed
	}
	if err := s.reconnect(ctx); err != nil {
		return nil, err
	}
	f, _ := s.source.(files)
	if f.managed == "" || time.Since(s.refreshed) < refreshEvery {
		return s.conn, nil
	}
	s.refreshed = time.Now()
	for range 2 { // the second call acknowledges what the first one returned
		replaced, err := f.managed.refresh(ctx, s.conn, s.shown.key.Public())
		if err != nil {
			s.options.Warn(fmt.Errorf("cannot update the admin credentials, so a rotation waits for them: %w", err))
		}
		if !replaced {
			break
		}
		if err := s.reconnect(ctx); err != nil {
			return nil, err
		}
	}
	return s.conn, nil
}

// reconnect replaces the connection if it is broken or shows an outdated certificate.
func (s *session) reconnect(ctx context.Context) error {
	c, err := s.source.load(ctx)
	if err != nil {
		return err
	}
	if s.conn != nil && s.conn.GetState() == connectivity.Ready &&
		slices.EqualFunc(c.chain, s.shown.chain, (*x509.Certificate).Equal) {
		return nil
	}
	conn, err := connect(ctx, s.server, s.options, c, s.source)
	if err != nil {
		return err
	}
	if old := s.conn; old != nil {
		grace, cancel := context.WithTimeout(s.closed, replacedGrace)
		context.AfterFunc(grace, func() {
			cancel()
			old.Close()
		})
	}
	s.conn = conn
	s.shown = c
	return nil
}

func (s *session) unary(ctx context.Context, method string, request, reply any, _ *grpc.ClientConn,
	_ grpc.UnaryInvoker, options ...grpc.CallOption) error {
	conn, err := s.current(ctx)
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return conn.Invoke(ctx, method, request, reply, options...)
}

func (s *session) stream(ctx context.Context, desc *grpc.StreamDesc, _ *grpc.ClientConn, method string,
	_ grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	conn, err := s.current(ctx)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return conn.NewStream(ctx, desc, method, options...)
}
