package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Listener is the TLS listener of the admin API.
type Listener struct {
	listener net.Listener
	endorse  endorsement.Func // may be nil
}

// Listen opens adminListen. The settings must have that address.
func Listen(s *Settings, endorse endorsement.Func) (*Listener, error) {
	l, err := process.Listen("adminListen", s.Listen)
	if err != nil {
		return nil, err
	}
	return &Listener{limits.RPCListener(l, nil), endorse}, nil
}

// Addr returns the address.
func (l *Listener) Addr() net.Addr {
	return l.listener.Addr()
}

// AddrLine returns the line for the address file.
func (l *Listener) AddrLine() string {
	return fmt.Sprintf("admin=%s\n", l.Addr())
}

// Close closes the listener.
func (l *Listener) Close() {
	l.listener.Close()
}

// Serve serves the admin API until ctx is canceled. own returns the server's certificate for a client that expects the
// given trust domain, which is zero if the client named none.
func (l *Listener) Serve(
	ctx context.Context, admin chanceryv1.AdminServer, guard *access.Guard, own func(trust.Domain) *trust.Identity,
) error {
	config := trust.ServerTLS(nil) // requests a client certificate, which the guard verifies on every call
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if id := own(expectedDomain(hello)); id != nil {
			return endorsement.Attach(id.TLSCertificate(), hello, l.endorse), nil
		}
		return nil, errors.New("no server certificate yet")
	}
	g := access.NewServer(admin, append(guard.Options(),
		grpc.Creds(admission.LimitHandshakes(credentials.NewTLS(config), admission.HandshakeConfig{})),
		grpc.ConnectionTimeout(10*time.Second), grpc.MaxHeaderListSize(16<<10), grpc.MaxConcurrentStreams(32),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: 15 * time.Minute, Time: time.Minute, Timeout: 20 * time.Second,
		}))...)
	defer context.AfterFunc(ctx, g.Stop)()
	if err := g.Serve(l.listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serving adminListen %s: %w", l.Addr(), err)
	}
	return nil
}

// expectedDomain returns the trust domain that a client names in an ALPN value, or the zero value.
func expectedDomain(hello *tls.ClientHelloInfo) trust.Domain {
	for _, protocol := range hello.SupportedProtos {
		if name, ok := strings.CutPrefix(protocol, client.ALPNDomain); ok {
			d, _ := trust.ParseDomain(name)
			return d
		}
	}
	return trust.Domain{}
}
