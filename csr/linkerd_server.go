package csr

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/identity"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

const (
	// maxLinkerdMessage has room for the largest token and CSR. Messages are read before authentication.
	maxLinkerdMessage = 48 << 10
	// maxLinkerdStreams is per connection. A proxy has a watch for each of its ports, and for each port of a Service
	// that it is using.
	maxLinkerdStreams = 1000
	// certifyTimeout bounds a Certify call, so that an unauthenticated caller cannot keep one open.
	certifyTimeout = 30 * time.Second
	// reconnectDelay lets a refusal arrive before its connection is closed. It is short, because a proxy enforces its
	// default policy until it has reconnected.
	reconnectDelay = 100 * time.Millisecond
)

// LinkerdServer is the gRPC server that Linkerd proxies call. It serves Certify, and further services are added with
// RegisterService before Run.
type LinkerdServer struct {
	validity   *validity
	drainDelay time.Duration
	grpc       *limits.Server
}

// NewLinkerdServer returns a server that presents the current certificate, which needs the DNS names that proxies
// expect of their control plane.
func NewLinkerdServer(s *Service, certificate func() *trust.Identity, c LinkerdConfig) (*LinkerdServer, error) {
	tokens, ok := s.clusters[c.Cluster].Cluster.(LinkerdCluster)
	if !ok {
		return nil, fmt.Errorf("cluster %q cannot verify the tokens of Linkerd proxies", c.Cluster)
	}
	s.listeners.ledger.Liveness.WatchRoots(func(client evidence.Client) bool { return tokens.ShowsRoots(client.Pod) })
	config := s.listeners.tlsConfig(certificate)
	config.MinVersion = tls.VersionTLS13
	config.NextProtos = []string{"h2"}
	creds := observed{
		optionalALPN{credentials.NewTLS(config), config, s.validity}, s.listeners.ledger.Lockouts.Failed,
		"restart its pod with the current roots",
	}
	g := s.listeners.newGRPC(creds, linkerdLimits, grpc.UnaryInterceptor(s.listeners.panics.recoverUnary),
		grpc.MaxConcurrentStreams(maxLinkerdStreams))
	g.RegisterService((&certifier{s.issue, s.outcomes, c, tokens}).desc(), nil)
	return &LinkerdServer{s.validity, s.listeners.drainDelay, g}, nil
}

// RegisterService implements grpc.ServiceRegistrar. The service's handlers authenticate their callers with Peer.
func (s *LinkerdServer) RegisterService(desc *grpc.ServiceDesc, impl any) {
	s.grpc.RegisterService(desc, impl)
}

// Run serves on l until ctx is canceled and the drain delay has passed. Watches never finish, so calls in progress get
// only closeDelay.
func (s *LinkerdServer) Run(ctx context.Context, l net.Listener) error {
	defer context.AfterFunc(ctx, func() {
		time.Sleep(s.drainDelay)
		hard := time.AfterFunc(closeDelay, s.grpc.Stop)
		defer hard.Stop()
		s.grpc.GracefulStop()
	})()
	if err := s.grpc.Serve(limits.RPCListener(l, nil)); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serving Linkerd proxies on %s: %w", l.Addr(), err)
	}
	return nil
}

// LinkerdPeer is the workload that a client certificate identifies.
type LinkerdPeer struct {
	ID                        trust.ID
	Namespace, ServiceAccount string
	Cluster                   string // empty if the certificate has no attestation
	PodHash                   []byte // see PodHash; empty if the certificate is not bound to a pod
}

// Peer verifies the client certificate of a call: it must be a valid, unrevoked workload certificate of this CA. The
// error is a gRPC status, Unauthenticated or another that proxies retry.
//
// A proxy connects before it has a certificate, and keeps a connection after its certificate has expired. So after
// Unauthenticated the connection is closed, and the proxy's next attempt presents its current certificate.
func (s *LinkerdServer) Peer(ctx context.Context) (LinkerdPeer, error) {
	return s.peer(ctx, func(id trust.ID, paths [][]*x509.Certificate) *Denial {
		return cmp.Or(s.validity.notRevoked(id, paths[0][0]), s.validity.notTainted(paths))
	})
}

// PolicyPeer is like Peer, but accepts a revoked or tainted certificate until it expires, unless its identity is
// revoked. It is for reading policies. A proxy cannot be told to renew, and one that is refused its policies falls back
// to a default that usually admits everyone.
func (s *LinkerdServer) PolicyPeer(ctx context.Context) (LinkerdPeer, error) {
	return s.peer(ctx, func(id trust.ID, _ [][]*x509.Certificate) *Denial { return s.validity.notRevoked(id, nil) })
}

// peerCheck is a further condition on a verified certificate.
type peerCheck func(id trust.ID, paths [][]*x509.Certificate) *Denial

// peer verifies the client certificate of a call and applies check. If the result is Unauthenticated, it closes the
// connection shortly.
func (s *LinkerdServer) peer(ctx context.Context, check peerCheck) (LinkerdPeer, error) {
	p, d := verifyPeer(ctx, s.validity, check)
	if d == nil {
		return p, nil
	}
	if info, ok := peer.FromContext(ctx); ok && d.Code == codes.Unauthenticated {
		if addr, ok := info.LocalAddr.(connAddr); ok {
			addr.conn.closeAfter(reconnectDelay)
		}
	}
	return LinkerdPeer{}, d.status(d.message(caller{}))
}

// verifyPeer verifies the client certificate in ctx and applies check. On success, it exempts the connection from the
// listener's limits on unauthenticated connections.
func verifyPeer(ctx context.Context, v *validity, check peerCheck) (LinkerdPeer, *Denial) {
	certs := peerCertificates(ctx)
	if len(certs) == 0 {
		return LinkerdPeer{}, unauthenticated(ReasonNoCredential, "no client certificate")
	}
	id, paths, d := v.verifyWorkload(certs)
	if d == nil {
		d = check(id, paths)
	}
	if d != nil {
		return LinkerdPeer{}, d
	}
	p := LinkerdPeer{ID: id}
	p.Namespace, p.ServiceAccount, _ = id.Workload()
	if att, err := ca.AttestationOf(certs[0]); err == nil && att != nil {
		p.Cluster = att.Cluster
		p.PodHash = att.PodHash
	}
	limits.Authenticated(ctx, id.String()+string(p.PodHash))
	return p, nil
}

// linkerdLimits does not limit the number of watches: a proxy whose watch is refused enforces its default policy.
func linkerdLimits(method string) limits.Method {
	if method == identity.Identity_Certify_FullMethodName {
		return limits.Method{Message: maxLinkerdMessage, Timeout: certifyTimeout}
	}
	return limits.Method{Message: maxLinkerdMessage}
}

// optionalALPN are TLS credentials that accept clients without ALPN. gRPC's own reject them, and Linkerd proxies send
// none to their control plane.
type optionalALPN struct {
	credentials.TransportCredentials
	config   *tls.Config
	validity *validity
}

func (o optionalALPN) Clone() credentials.TransportCredentials { return o }

func (o optionalALPN) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c := tls.Server(raw, o.config)
	if err := c.Handshake(); err != nil {
		c.Close()
		return nil, nil, err
	}
	info := credentials.TLSInfo{
		State:          c.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}
	// A proxy connects to every replica, and may call only one. So verify its certificate now, only to exempt the
	// connection from the limits on unauthenticated ones. Each call is still checked.
	ctx := peer.NewContext(context.Background(), &peer.Peer{Addr: raw.RemoteAddr(), AuthInfo: info})
	_, _ = verifyPeer(ctx, o.validity, func(trust.ID, [][]*x509.Certificate) *Denial { return nil })
	return c, info, nil
}
