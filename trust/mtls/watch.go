package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// conn is a connection below TLS. It is watched from its handshake until it is closed.
type conn struct {
	net.Conn
	endpoint *Endpoint

	id     trust.ID
	chain  []*x509.Certificate
	role   x509.ExtKeyUsage // what the peer's certificate must allow: serverAuth or clientAuth
	bundle *trust.Bundle    // the bundle that chain was last verified against; nil before that
	expiry time.Time        // when the verified chain expires
	timer  *time.Timer      // checks the peer again at expiry
	closed bool             // its owner has called Close
}

// Listener returns a listener whose connections are watched after a ServerTLS handshake. Layer TLS on top of it with
// tls.NewListener, net/http's ServeTLS or gRPC credentials.
func (e *Endpoint) Listener(l net.Listener) net.Listener { return listener{l, e} }

type listener struct {
	net.Listener
	endpoint *Endpoint
}

// Accept returns the next connection.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, endpoint: l.endpoint}, nil
}

// Client returns a TLS client on a connection, which is watched after the handshake. The configuration must come from
// ClientTLS.
func (e *Endpoint) Client(raw net.Conn, config *tls.Config) *tls.Conn {
	c := &conn{Conn: raw, endpoint: e}
	return tls.Client(c, c.watching(config, x509.ExtKeyUsageServerAuth))
}

// Dial connects to an address, completes the handshake and watches the connection. It can be used as net/http's
// DialTLSContext.
func (e *Endpoint) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	c := e.Client(raw, e.ClientTLS())
	if err := c.HandshakeContext(ctx); err != nil {
		c.NetConn().Close() // not raw: it may be watched already
		return nil, err
	}
	return c, nil
}

// watching returns a copy of config whose handshake starts watching this connection.
func (c *conn) watching(config *tls.Config, role x509.ExtKeyUsage) *tls.Config {
	own := config.Clone()
	own.GetConfigForClient = nil
	own.VerifyConnection = func(cs tls.ConnectionState) error { return c.watch(cs.PeerCertificates, role) }
	return own
}

// watch starts watching a connection and then verifies its peer, in that order so that no bundle change is missed.
func (c *conn) watch(chain []*x509.Certificate, role x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return errors.New("mtls: peer presented no certificate")
	}
	id, err := trust.LeafID(chain[0])
	if err != nil {
		return err
	}
	e := c.endpoint
	e.mu.Lock()
	closed := c.closed // a handshake may go on for a moment after Close
	if !closed {
		c.id = id
		c.chain = chain
		c.role = role
		e.conns[c] = struct{}{}
	}
	e.mu.Unlock()
	if closed {
		return net.ErrClosed
	}
	if err := e.judge(c); err != nil {
		c.forget()
		return fmt.Errorf("verifying peer: %w", err)
	}
	return nil
}

// Close closes the connection, which is watched no longer.
func (c *conn) Close() error {
	c.endpoint.mu.Lock()
	c.closed = true
	c.endpoint.mu.Unlock()
	c.forget()
	return c.Conn.Close()
}

// forget stops watching the connection, and reports whether it was watched.
func (c *conn) forget() bool {
	e := c.endpoint
	e.mu.Lock()
	defer e.mu.Unlock()
	_, watched := e.conns[c]
	delete(e.conns, c)
	if c.timer != nil {
		c.timer.Stop()
	}
	return watched
}

// judge checks whether a connection's peer is still authorized, and schedules the next check for the chain's expiry. It
// does not verify an unexpired chain again if the roots and CRLs are unchanged.
func (e *Endpoint) judge(c *conn) error {
	e.mu.Lock()
	last := c.bundle
	until := c.expiry
	e.mu.Unlock()
	bundle := e.config.Bundles(c.id.Domain())
	unexpired := last != nil && !time.Now().After(until)
	if unexpired && bundle != nil && sameTrust(bundle, last) {
		return e.config.Authorize(c.id)
	}
	_, until, err := e.verify(c.chain, c.role)
	if err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	c.bundle = bundle
	c.expiry = until
	if c.timer != nil {
		c.timer.Stop()
	}
	if _, open := e.conns[c]; open {
		// A certificate is still valid at NotAfter itself, so the check runs a millisecond later.
		c.timer = time.AfterFunc(time.Until(until)+time.Millisecond, func() { e.cut(c) })
	}
	return nil
}

// sameTrust reports whether two bundles have the same roots and CRLs.
func sameTrust(a, b *trust.Bundle) bool {
	return a == b || (a.SameRoots(b) && a.CRLs().Equal(b.CRLs()))
}

// cut checks a connection's peer, and closes the connection if the peer is no longer authorized.
func (e *Endpoint) cut(c *conn) {
	err := e.judge(c)
	if err == nil || !c.forget() {
		return
	}
	c.Conn.Close()
	if e.config.Closed != nil {
		e.config.Closed(c.id, c.RemoteAddr(), err)
	}
}

// Recheck checks the peers of all open connections and closes those that are no longer authorized. Call it when
// bundles, CRLs or the authorizer's inputs change.
func (e *Endpoint) Recheck() {
	e.mu.Lock()
	all := slices.Collect(maps.Keys(e.conns))
	e.mu.Unlock()
	for _, c := range all {
		e.cut(c)
	}
}

// Open returns how many connections are watched.
func (e *Endpoint) Open() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.conns)
}

// Run rechecks open connections periodically until ctx is canceled, to catch unannounced changes. Connections are
// closed at their peer's expiry even without it.
func (e *Endpoint) Run(ctx context.Context) error {
	for range clock.Ticks(ctx, e.config.Every) {
		e.Recheck()
	}
	return ctx.Err()
}
