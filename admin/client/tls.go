package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
)

// ALPNDomain starts a pseudo-protocol by which a client names the trust domain in which it expects the server. During
// a migration, the server has a certificate in both.
const ALPNDomain = "chancery-domain/"

// connectTimeout bounds the connection to one server, and leaves time to try another.
const connectTimeout = 4 * time.Second

func init() { Register("tls", resolveTLS) }

// resolveTLS parses tls://HOST:PORT[,HOST:PORT...].
func resolveTLS(ctx context.Context, address string) (targets []Target, _ error) {
	options := optionsOf(ctx)
	for server := range strings.SplitSeq(strings.TrimPrefix(address, "tls://"), ",") {
		server = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(server), "tls://"), "/")
		host, port, err := net.SplitHostPort(server)
		if n, bad := strconv.ParseUint(port, 10, 16); err != nil || host == "" || bad != nil || n == 0 {
			return nil, fmt.Errorf("invalid admin address %.200q; expected tls://HOST:PORT[,HOST:PORT...] with the "+
				"port of adminListen, 8445 by default", address)
		}
		if !slices.ContainsFunc(targets, func(t Target) bool { return t.Name == server }) {
			targets = append(targets, Target{Name: server, Dial: func(ctx context.Context) (*Conn, error) {
				return dialSession(ctx, server, options)
			}})
		}
	}
	return targets, nil
}

// serverID returns the ID that the server must have.
func serverID(o Options, c *credential) (trust.ID, error) {
	if o.ServerID == "" {
		return trust.SystemID(c.id.Domain(), "server"), nil
	}
	id, err := trust.ParseID(strings.TrimSpace(o.ServerID))
	if err != nil {
		return id, fmt.Errorf("--admin-server-id or %s: %w", EnvServerID, err)
	}
	return id, nil
}

// lookup adapts a function that returns roots to the bundle lookup that trust.Verify takes.
func lookup(rootsOf func(trust.Domain) []*x509.Certificate) func(trust.Domain) *trust.Bundle {
	return func(d trust.Domain) *trust.Bundle {
		var roots []*x509.Certificate
		for _, root := range rootsOf(d) {
			if !slices.ContainsFunc(roots, root.Equal) { // concatenated files repeat roots
				roots = append(roots, root)
			}
		}
		b, _ := trust.NewBundle(d, 0, roots)
		return b
	}
}

// verifyServer checks a server's chain against the roots from a source.
func verifyServer(chain []*x509.Certificate, want trust.ID, c *credential, from source) error {
	if len(chain) == 0 {
		return errors.New("it sent no certificate")
	}
	id, err := trust.LeafID(chain[0])
	switch {
	case err != nil:
		return fmt.Errorf("it is not a Chancery server; check the address, and that no proxy terminates TLS: %w", err)
	case id != want:
		return fmt.Errorf("it claims to be %s, not %s; check the address, or set --admin-server-id if the server "+
			"is in another trust domain than you", id, want)
	}
	if _, _, err := trust.Verify(chain, lookup(c.rootsOf), time.Now()); err != nil {
		err = cmp.Or(advice.ExpiredRoots(c.rootsOf(want.Domain()), time.Now()), err)
		return fmt.Errorf("its certificate does not verify against the roots from %s; check the address and the "+
			"clock, and get new credentials if the root was rotated: %w", from, err)
	}
	return nil
}

// pinOf returns the CA pin from the environment, or else from the file beside the roots. It is "" if neither has one.
func pinOf(from source) (string, error) {
	if value := os.Getenv(EnvCAPin); value != "" {
		pin, err := endorsement.ParsePin(value)
		if err != nil {
			return "", fmt.Errorf("%s: %w", EnvCAPin, err)
		}
		return pin, nil
	}
	if f, ok := from.(files); ok {
		return endorsement.ReadPin(f.bundle)
	}
	return "", nil
}

// sameIssuer reports whether a server's certificate was signed by the issuer of the client's own.
func sameIssuer(server *x509.Certificate, c *credential) bool {
	return slices.ContainsFunc(slices.Concat(c.chain[1:], c.rootsOf(c.id.Domain())), func(x *x509.Certificate) bool {
		return c.chain[0].CheckSignatureFrom(x) == nil && server.CheckSignatureFrom(x) == nil
	})
}

// verifyCA checks that a verified server belongs to the pinned CA. Without a pin, any CA under the roots could have
// issued its certificate, so it warns unless the client's own issuer did.
func verifyCA(s tls.ConnectionState, pin string, c *credential, o Options) error {
	if pin == "" && !sameIssuer(s.PeerCertificates[0], c) {
		o.Warn(fmt.Errorf("the server has another issuer than your certificate, and only its root was verified; set "+
			"%s to the output of `chancery machine ca-pin` to rule out another CA under that root", EnvCAPin))
	}
	return endorsement.Verify(endorsement.ServerOf(s), pin)
}

// endorsedServer reports whether the key of the CA pin has endorsed the peer, and the peer has a current server
// certificate of any trust domain. It applies only to a directory from `admin-cert create`, whose roots are outdated if
// it has missed a rotation or a migration. An agent accepts the same proof. The session's first call then fetches the
// new roots.
func endorsedServer(s tls.ConnectionState, pin string, o Options, from source) bool {
	if f, _ := from.(files); f.managed == "" || pin == "" || endorsement.Verify(endorsement.ServerOf(s), pin) != nil {
		return false
	}
	leaf := s.PeerCertificates[0]
	id, err := trust.LeafID(leaf)
	return err == nil && pki.Current(leaf, time.Now()) && id == trust.SystemID(id.Domain(), "server") &&
		(o.ServerID == "" || strings.TrimSpace(o.ServerID) == id.String())
}

// connect returns a ready gRPC connection that never reconnects. It does the handshake itself, because gRPC would
// flatten the error.
func connect(ctx context.Context, server string, o Options, c *credential, from source) (*grpc.ClientConn, error) {
	want, err := serverID(o, c)
	if err != nil {
		return nil, err
	}
	pin, err := pinOf(from)
	if err != nil {
		return nil, err
	}
	own := (&trust.Identity{Chain: c.chain, Key: c.key}).TLSCertificate()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	tcp, err := network.NewDialer().Dial(ctx, "tcp", server)
	if err != nil {
		return nil, cannotConnect(server, err)
	}
	name, _, _ := net.SplitHostPort(server)
	var rejected error
	raw := tls.Client(tcp, &tls.Config{
		ServerName:           name,
		MinVersion:           tls.VersionTLS13,
		NextProtos:           endorsement.RequestProtocols("h2", text.Clip(ALPNDomain+want.Domain().String(), 255)),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil },
		InsecureSkipVerify:   true, // of the host name; VerifyConnection checks the chain and the SPIFFE ID
		VerifyConnection: func(s tls.ConnectionState) error {
			if rejected = verifyServer(s.PeerCertificates, want, c, from); rejected == nil {
				rejected = verifyCA(s, pin, c, o)
			} else if endorsedServer(s, pin, o, from) {
				rejected = nil
			}
			return rejected
		},
	})
	if err = raw.HandshakeContext(ctx); err != nil {
		tcp.Close()
	}
	switch {
	case rejected != nil:
		return nil, fmt.Errorf("cannot trust the server at %s: %w", server, rejected)
	case err != nil:
		return nil, cannotConnect(server, err)
	}
	conn, err := over(ctx, raw)
	if err != nil {
		raw.Close()
		return nil, cannotConnect(server, err)
	}
	return conn, nil
}

// over starts gRPC on an established connection.
func over(ctx context.Context, raw net.Conn) (*grpc.ClientConn, error) {
	unused := make(chan net.Conn, 1)
	unused <- raw
	close(unused)
	conn, err := NewConn("", "passthrough:///"+raw.RemoteAddr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if c, ok := <-unused; ok {
				return c, nil
			}
			return nil, net.ErrClosed
		}))
	if err != nil {
		return nil, err
	}
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		conn.Connect()
		if state == connectivity.TransientFailure || !conn.WaitForStateChange(ctx, state) {
			conn.Close()
			return nil, errors.Join(errors.New("it did not start HTTP/2 after the handshake"), ctx.Err())
		}
	}
	return conn.ClientConn, nil
}
