package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// This file has the peers of TestRevocationClosesConnections. They have no proxy or agent, so they do not cooperate.

// trafficPause is the time between two requests of a connection, and between two bytes of a stream.
const trafficPause = 500 * time.Millisecond

// wireProtocol is a port of the pod, and of each peer's Service. The port for TCP carries HTTP/1.1.
type wireProtocol struct {
	name, alpn string
	port       int
}

var wireProtocols = []wireProtocol{{"http", "http/1.1", 8080}, {"http2", "h2", 8081}, {"tcp", "istio", 9000}}

// serveTicks answers / at once, and /stream without an end, in HTTP/1.1 and HTTP/2.
func serveTicks(t *testing.T, l net.Listener) {
	s := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for more := r.URL.Path == "/stream"; more; more = clock.Sleep(r.Context(), trafficPause) {
			io.WriteString(w, ".")
			w.(http.Flusher).Flush()
		}
	})}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(func() { s.Close() })
	go s.Serve(l)
}

// opaqueConn hides TLS from net/http, which would otherwise follow its ALPN.
type opaqueConn struct{ net.Conn }

type opaqueListener struct{ net.Listener }

func (l opaqueListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return opaqueConn{c}, err
}

// tlsPeer is a client and a server with one identity.
type tlsPeer struct {
	site    *closingSite
	name    string
	index   int
	first   *tls.Certificate
	serving atomic.Pointer[tls.Certificate]
	tickets tls.ClientSessionCache
	resumed atomic.Bool // a session was resumed, at either end
	traffic []*flow
}

func (p *tlsPeer) id() string {
	return Pod{Namespace: p.site.namespace, ServiceAccount: p.name}.SPIFFEID(trustDomain)
}

func (p *tlsPeer) serial() string { return fmt.Sprintf("%x", p.first.Leaf.SerialNumber.Bytes()) }

// issue gets a certificate for the peer's pod, whose node has the peer's name.
func (p *tlsPeer) issue(token string, ttl time.Duration) *tls.Certificate {
	key := pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	csr := csrPEM(pkitest.Must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key)))
	chain, err := Ask{Token: token, CSR: csr, Seconds: int64(ttl.Seconds())}.Create(p.site.t.Context(), p.site.issuance)
	check(p.site.t, err)
	c := &tls.Certificate{PrivateKey: key}
	certs := pkitest.Must(parseCerts([]byte(strings.Join(chain[:len(chain)-1], "\n")))) // without the root
	for _, cert := range certs {
		c.Certificate = append(c.Certificate, cert.Raw)
	}
	c.Leaf = certs[0]
	return c
}

func (p *tlsPeer) tlsConfig(alpn ...string) *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true, ClientAuth: tls.RequireAnyClientCert, NextProtos: alpn, ClientSessionCache: p.tickets,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return p.first, nil },
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.serving.Load(), nil },
		VerifyConnection: func(s tls.ConnectionState) error {
			p.resumed.CompareAndSwap(false, s.DidResume)
			return nil
		},
	}
}

// The ends of a connection that a peer can be.
const asClient, asServer = "client", "server"

// connect opens a connection from the peer to the pod, or from the pod's application to the peer's Service.
func (p *tlsPeer) connect(end string, w wireProtocol) (*http.ClientConn, error) {
	if end == asServer {
		return connectHTTP(p.site.web.netns, fmt.Sprintf("10.97.0.%d:%d", p.index+1, w.port), w, nil)
	}
	return connectHTTP(p.site.outside.netns, fmt.Sprint(p.site.web.addr, ":", w.port), w, p.tlsConfig(w.alpn))
}

func connectHTTP(from netns, address string, w wireProtocol, secure *tls.Config) (*http.ClientConn, error) {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(w.alpn != "h2")
	transport.Protocols.SetUnencryptedHTTP2(w.alpn == "h2")
	transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
		c, err := from.Dial("tcp", address)
		if err != nil || secure == nil {
			return c, err
		}
		return opaqueConn{tls.Client(c, secure)}, nil
	}
	return transport.NewClientConn(context.Background(), "http", address)
}

// exchange makes one request, and calls passed for the response and each part of its body.
func exchange(ctx context.Context, c *http.ClientConn, path string, passed func()) error {
	r, err := c.RoundTrip(pkitest.Must(http.NewRequestWithContext(ctx, http.MethodGet, "http://peer"+path, nil)))
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return errors.New(r.Status)
	}
	for err == nil {
		passed()
		_, err = r.Body.Read(make([]byte, 64))
	}
	if path == "/" && errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// callOnce makes one request on a new connection. A client offers its last session.
func (p *tlsPeer) callOnce(end string, w wireProtocol) error {
	c, err := p.connect(end, w)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(p.site.t.Context(), waitTimeout)
	defer cancel()
	return exchange(ctx, c, "/", func() {})
}

// flow is what passes over one open connection.
type flow struct {
	name string

	mu      sync.Mutex
	last    time.Time // when something has last passed
	failure error     // the first
}

// The uses of an open connection. An idle one sends its second request only when the site says so.
const requests, stream, idle = "requests", "stream", "idle"

// keepBusy uses a connection until the test ends. It returns once something has passed.
func (s *closingSite) keepBusy(name string, c *http.ClientConn, use string) *flow {
	x := &flow{name: name + ", " + use}
	ctx := s.t.Context()
	started := make(chan struct{})
	start := sync.OnceFunc(func() { close(started) })
	path := map[string]string{requests: "/", idle: "/", stream: "/stream"}[use]
	s.running.Go(func() {
		defer c.Close()
		for more := true; more; more = clock.Sleep(ctx, trafficPause) && (use != idle || clock.Await(ctx, s.wake)) {
			err := exchange(ctx, c, path, func() {
				x.mu.Lock()
				defer x.mu.Unlock()
				x.last = time.Now()
				start()
			})
			x.mu.Lock()
			if x.failure == nil {
				x.failure = err
			}
			x.mu.Unlock()
			start()
		}
	})
	<-started
	if _, err := x.state(); err != nil {
		s.t.Fatalf("%s does not work before the revocation: %v", x.name, err)
	}
	return x
}

func (x *flow) state() (last time.Time, failure error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.last, x.failure
}
