package csr

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
)

// closeDelay lets the answers on a connection arrive before it is closed.
const closeDelay = time.Second

// credentials returns the TLS credentials of the main listener. They report each client that rejects the server's
// certificate to the ledger, and to the observer if that is a HandshakeObserver.
func (l *listenerConfig) credentials(current func() *trust.Identity) credentials.TransportCredentials {
	failed := l.ledger.Lockouts.Failed
	if o, ok := l.observer.(HandshakeObserver); ok {
		failed = func(remote, reason string) {
			l.ledger.Lockouts.Failed(remote, reason)
			if strings.Contains(reason, "certificate") { // crypto/tls exposes a received alert only as text
				o.CertificateRejected(remote)
			}
		}
	}
	return observed{credentials.NewTLS(l.tlsConfig(current)), failed, "replace its copy of the roots, CA_ROOT_CA"}
}

// HandshakeObserver is an optional interface of an Observer.
type HandshakeObserver interface {
	// CertificateRejected is called when a client aborts a handshake because of the server's certificate. It is called
	// concurrently and must not block.
	CertificateRejected(remote string)
}

// tlsConfig presents the server's certificate. During a root rotation, clients get the certificate under the old root,
// because they may verify the server with a copy of the roots. Agents that follow the bundle announce that by ALPN, and
// get the current certificate.
func (l *listenerConfig) tlsConfig(current func() *trust.Identity) *tls.Config {
	config := trust.ServerTLS(current)
	config.MinVersion = cmp.Or(l.minTLS, config.MinVersion)
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		var id *trust.Identity
		if l.oldRoot != nil && !slices.Contains(hello.SupportedProtos, chanceryv1.ALPNFollowsBundle) {
			id = l.oldRoot.Outgoing()
		}
		if id = cmp.Or(id, current()); id == nil {
			return nil, errors.New("no server certificate yet")
		}
		if addr, ok := hello.Conn.LocalAddr().(connAddr); ok {
			addr.conn.presented = id
		}
		return endorsement.Attach(id.TLSCertificate(), hello, l.distributor.Endorse), nil
	}
	return config
}

// observed are credentials that track the certificate of each connection, and report clients that reject it.
type observed struct {
	credentials.TransportCredentials
	failed func(remote, reason string)
	remedy string // what the admin should do about such a client; becomes part of the reason
}

func (o observed) Clone() credentials.TransportCredentials {
	return observed{o.TransportCredentials.Clone(), o.failed, o.remedy}
}

func (o observed) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, info, err := o.TransportCredentials.ServerHandshake(&conn{Conn: raw})
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" { // a TLS alert
		o.failed(raw.RemoteAddr().String(), fmt.Sprintf(
			"a client at its address rejects the server with %q; %s", op.Err, o.remedy))
	}
	return c, info, err
}

// conn is a connection that remembers which certificate the server presented on it.
type conn struct {
	net.Conn
	presented *trust.Identity // set during the handshake
	closing   sync.Once
}

// connAddr carries a connection to the handlers, to which gRPC passes only its addresses.
type connAddr struct {
	net.Addr
	conn *conn
}

func (c *conn) LocalAddr() net.Addr { return connAddr{c.Conn.LocalAddr(), c} }

// closeAfter closes the connection after a delay. Only the first call has an effect.
func (c *conn) closeAfter(d time.Duration) {
	c.closing.Do(func() { time.AfterFunc(d, func() { c.Close() }) })
}

// closeIfRetired reports whether a call's connection was authenticated under a root that has left the bundle, and if so
// closes it shortly. Such a call does not show that the client can still verify the server; its next one will.
func closeIfRetired(ctx context.Context, b *trust.Bundle) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	addr, ok := p.LocalAddr.(connAddr)
	if !ok || addr.conn.presented == nil || addr.conn.presented.Bundle.Generation() >= b.Generation() {
		return false
	}
	id := addr.conn.presented
	if pki.HasID(b.All(), pki.NearestRoot(id.Chain, id.Bundle.All())) {
		return false
	}
	addr.conn.closeAfter(closeDelay)
	return true
}
