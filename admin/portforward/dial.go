package portforward

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

const (
	// podTimeout bounds the connection to one pod, so that a pod on a lost node leaves time for the others.
	podTimeout = 8 * time.Second
	// publishingLag is how long a server and the published roots may disagree, as when a stolen root is replaced.
	publishingLag = 5 * time.Second
)

// errUnverified marks a server whose certificate is not under the roots that were read.
var errUnverified = errors.New("verifying the server against the published roots")

func init() { client.Register(strings.TrimSuffix(Scheme, "://"), resolve) }

// sharedClient holds what the connections to one address share.
type sharedClient struct {
	address Address
	cluster *cluster
	session *session
}

// clients holds a *sharedClient for each Address, because commands that watch dial again for each poll.
var clients sync.Map

// open returns the shared client of an address, and creates it on first use.
func open(ctx context.Context, address string) (*sharedClient, error) {
	a, err := Parse(address)
	if err != nil {
		return nil, err
	}
	if c, ok := clients.Load(a); ok {
		return c.(*sharedClient), nil
	}
	c := &sharedClient{address: a}
	c.cluster, err = openCluster(ctx, a)
	if err != nil {
		return nil, err
	}
	c.session, err = openSession(ctx, c.cluster)
	if err != nil {
		return nil, err
	}
	first, _ := clients.LoadOrStore(a, c)
	return first.(*sharedClient), nil
}

// ReleaseOf returns the name and the namespace of the Helm release that an address reaches. The name is empty if Helm
// did not install the servers, or if that is unknown.
func ReleaseOf(ctx context.Context, address string) (name, namespace string) {
	c, err := open(ctx, address)
	if err != nil {
		return "", ""
	}
	return c.cluster.release, c.cluster.namespace
}

// resolve returns the pods that an address reaches, the ready ones first.
func resolve(ctx context.Context, address string) ([]client.Target, error) {
	c, err := open(ctx, address)
	if err != nil {
		return nil, err
	}
	names := []string{c.address.Pod}
	if c.address.Pod == "" {
		if names, err = c.cluster.podNames(ctx); err != nil {
			return nil, err
		}
	}
	pods := c.cluster.pods(ctx, names)
	var roots []*x509.Certificate
	if slices.ContainsFunc(pods, func(p pod) bool { return p.err == nil }) { // else the pods' errors say more
		if roots, err = c.cluster.roots(ctx); err != nil {
			return nil, err
		}
	}
	return collect.Map(pods, func(p pod) client.Target {
		dial := func(ctx context.Context) (*client.Conn, error) { return c.dial(ctx, p, roots) }
		return client.Target{Name: p.name, Dial: dial}
	}), nil
}

// dial connects at once, so that a failure leads to the next pod, and gives that connection to gRPC as its first.
func (c *sharedClient) dial(ctx context.Context, p pod, roots []*x509.Certificate) (*client.Conn, error) {
	raw, err := c.connect(ctx, p, roots)
	if err != nil && !p.created.IsZero() {
		return nil, &client.PodError{Err: err, Created: p.created}
	} else if err != nil {
		return nil, err
	}
	first := make(chan net.Conn, 1)
	first <- raw
	retry := backoff.DefaultConfig
	retry.BaseDelay = 200 * time.Millisecond
	retry.MaxDelay = 5 * time.Second
	conn, err := client.NewConn(p.name, "passthrough:///"+p.name,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the dialer returns a TLS connection
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			select {
			case conn := <-first:
				return conn, nil
			default:
				return c.reconnect(ctx, p.name)
			}
		}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: 2 * podTimeout}),
		grpc.WithChainUnaryInterceptor(c.session.unary), grpc.WithChainStreamInterceptor(c.session.stream))
	if err != nil {
		raw.Close()
		return nil, err
	}
	conn.OnClose = func() { raw.Close() } // gRPC has not taken it if there was no call
	return conn, nil
}

// reconnect rereads the pod and the roots, which a restart or a rotation may have changed.
func (c *sharedClient) reconnect(ctx context.Context, name string) (net.Conn, error) {
	roots, err := c.cluster.roots(ctx)
	if err != nil {
		return nil, err
	}
	return c.connect(ctx, c.cluster.pod(ctx, name), roots)
}

// connect rereads the roots for up to publishingLag if they do not verify the server.
func (c *sharedClient) connect(ctx context.Context, p pod, roots []*x509.Certificate) (net.Conn, error) {
	for began := time.Now(); ; {
		conn, err := c.handshake(ctx, p, roots)
		lagging := errors.Is(err, errUnverified) && time.Since(began) < publishingLag
		if !lagging || !clock.Sleep(ctx, publishingLag/10) {
			return conn, err
		}
		if roots, err = c.cluster.roots(ctx); err != nil {
			return nil, err
		}
	}
}

// handshake opens a tunnel to a pod and runs TLS over it. It presents the session's key, and verifies the server.
func (c *sharedClient) handshake(ctx context.Context, p pod, roots []*x509.Certificate) (net.Conn, error) {
	if p.err != nil {
		return nil, p.err
	}
	ctx, cancel := context.WithTimeout(ctx, podTimeout)
	defer cancel()
	raw, err := c.cluster.forward(ctx, p)
	if err != nil {
		return nil, err
	}
	var untrusted error
	conn := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &c.session.certificate, nil
		},
		InsecureSkipVerify: true, // of the host name; VerifyConnection checks the chain and the SPIFFE ID
		VerifyConnection: func(s tls.ConnectionState) error {
			untrusted = verify(s.PeerCertificates, roots)
			return untrusted
		},
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		if err = fmt.Errorf("TLS handshake: %w", err); untrusted == nil { // a tunnel opens even to a closed port
			err = client.Unreachable(err)
		}
		return nil, err
	}
	return conn, nil
}

// verify accepts a server's SVID under the published roots. Its trust domain may be any, as a migration changes it.
func verify(chain, roots []*x509.Certificate) error {
	id, _, err := trust.Verify(chain, func(d trust.Domain) *trust.Bundle {
		bundle, _ := trust.NewBundle(d, 0, roots) // nil, which trusts nothing, if the roots are invalid
		return bundle
	}, time.Now())
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", errUnverified, err)
	case id != trust.SystemID(id.Domain(), "server"):
		return fmt.Errorf("the pod has the identity %s, which is not a server's", id)
	}
	return nil
}
