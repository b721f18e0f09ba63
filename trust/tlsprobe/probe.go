package tlsprobe

import (
	"bufio"
	"cmp"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// timeout limits a whole probe.
	timeout = 10 * time.Second
	// quietTime is how long a connection must stay open after the handshake to count as accepted, if the server sends
	// nothing.
	quietTime = 2 * time.Second

	http1, http2 = "http/1.1", "h2"
	meshTCP      = "istio" // asks a sidecar to pass on the bytes of the connection
	// http2Preface ends with an empty SETTINGS frame.
	http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"

	// Closed describes a connection that was closed without a reason. That may be a refusal, or an outage.
	Closed = "it closed the connection without a TLS alert"
)

// Result is what a listener did with one certificate.
type Result struct {
	// Err is set if the listener never saw the certificate, because it is down, does not speak the protocol, or asked for
	// no certificate.
	Err error
	// Served is the listener's own chain, which is not verified. It may be nil.
	Served []*x509.Certificate

	refusal string // how the listener ended the connection; empty if it did not
	status  int    // of its response, if it speaks HTTP
	alpn    string // the protocol that it selected
	counted bool   // MySQL may count this handshake towards blocking the address; see Lockout
}

// Accepted reports whether the listener has seen the certificate and has not refused it.
func (r Result) Accepted() bool { return r.Err == nil && r.Refusal() == "" }

// ErrNotAsked is the Err of a listener that does not authenticate its clients.
var ErrNotAsked = errors.New("it asks for no client certificate")

// Refusal says how the listener refused the certificate, or returns "".
func (r Result) Refusal() string {
	const nginxCertificateError, nginxNoCertificate = 495, 496
	if r.status == http.StatusBadRequest || r.status == nginxCertificateError || r.status == nginxNoCertificate {
		return fmt.Sprintf("HTTP status %d", r.status)
	}
	return r.refusal
}

// RefusalBeside is Refusal, but also counts the HTTP status 401 or 403 as a refusal, unless the result of a working
// certificate has the same status. A server may answer every client that way.
func (r Result) RefusalBeside(working Result) string {
	denied := r.status == http.StatusUnauthorized || r.status == http.StatusForbidden
	if denied && r.status != working.status {
		return fmt.Sprintf("HTTP status %d", r.status)
	}
	return r.Refusal()
}

// Endpoint says how to reach a listener.
type Endpoint struct {
	Protocol string
	Address  netip.AddrPort
	OnHost   bool // the address is one of this host's
	// ThroughProxy is set if a sidecar captures the address. The probe then runs inside a mesh connection with this
	// certificate, so only the program can answer it.
	ThroughProxy *tls.Certificate
}

// Try presents a certificate to a listener, with its first DNS name as the server name. It offers HTTP/1.1 first,
// because some servers refuse a certificate only in their response.
func (e Endpoint) Try(ctx context.Context, chain []*x509.Certificate, key crypto.Signer) Result {
	p := prober{Endpoint: e, cert: tls.Certificate{PrivateKey: key}}
	p.cert.Certificate = pki.DER(chain)
	if names := chain[0].DNSNames; len(names) > 0 && !strings.HasPrefix(names[0], "*") {
		p.serverName = names[0]
	}
	if e.Protocol != TLS {
		return p.try(ctx, nil)
	}
	r := p.try(ctx, []string{http1})
	noOverlap := r.Err != nil && strings.Contains(r.Err.Error(), "no application protocol") // alerts are not exported
	// Try HTTP/2 if the server has refused HTTP/1.1, or has closed the connection without choosing a protocol, as gRPC
	// does.
	if noOverlap || (r.alpn == "" && r.refusal == Closed) {
		if second := p.try(ctx, []string{http2}); second.alpn == http2 {
			return second
		}
	}
	if noOverlap {
		r = p.try(ctx, nil)
	}
	return r
}

// prober holds what the attempts of one Try share.
type prober struct {
	Endpoint
	cert       tls.Certificate
	serverName string
}

// loopback returns the source address whose failed handshakes MySQL does not count.
func (p *prober) loopback() net.IP {
	if p.Address.Addr().Is4() {
		return net.IPv4(127, 0, 0, 1)
	}
	return net.IPv6loopback
}

// try makes one connection, and offers the given ALPN protocols.
func (p *prober) try(ctx context.Context, protocols []string) Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var dialer net.Dialer
	if p.OnHost && p.Protocol == MySQL {
		dialer.LocalAddr = &net.TCPAddr{IP: p.loopback()}
	}
	raw, err := network.DirectDialer(&dialer)(ctx, "tcp", p.Address.String())
	if err != nil {
		return Result{Err: err}
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	if p.ThroughProxy == nil {
		return p.handshake(ctx, raw, protocols)
	}
	r := p.handshake(ctx, tls.Client(raw, &tls.Config{
		NextProtos: []string{meshTCP}, InsecureSkipVerify: true, // the caller verifies the program instead
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return p.ThroughProxy, nil },
	}), protocols)
	if r.Err != nil && r.Served == nil {
		r.Err = fmt.Errorf("no TLS listener answers through the pod's proxy, which must pass the port as TCP and "+
			"admit the pod's own identity: %w", r.Err)
	}
	return r
}

// handshake runs the preamble and the TLS handshake on a connection, and classifies what follows.
func (p *prober) handshake(ctx context.Context, plain net.Conn, protocols []string) (r Result) {
	raw := &greeted{Conn: plain, reader: bufio.NewReader(plain)}
	// MySQL does not count failures from the loopback address, which try uses as the source for a MySQL probe.
	exempt := p.OnHost && (p.Protocol == MySQL || p.Address.Addr().IsLoopback())
	defer func() { r.counted = raw.mysql && !exempt && !r.Accepted() }()
	err := startTLS(p.Protocol, raw)
	if err != nil {
		return Result{Err: fmt.Errorf("%s preamble: %w", p.Protocol, err)}
	}
	asked := false
	conn := tls.Client(raw, &tls.Config{
		ServerName: p.serverName, NextProtos: protocols,
		InsecureSkipVerify: true, // the probe sends nothing secret, and must also see expired certificates
		VerifyConnection: func(s tls.ConnectionState) error {
			r.Served = s.PeerCertificates
			r.alpn = s.NegotiatedProtocol
			return nil
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			asked = true
			return &p.cert, nil
		},
	})
	defer conn.Close()
	if err = conn.Handshake(); err == nil && asked {
		r.status, err = p.listen(conn)
	}
	switch {
	case !asked:
		r.Err = cmp.Or(err, ErrNotAsked)
	case err != nil && ctx.Err() != nil:
		r.Err = fmt.Errorf("it did not answer: %w", ctx.Err())
	case err != nil:
		r.refusal = describe(err)
	}
	return r
}

// listen returns what follows a handshake: the status of an HTTP response, or the error that ends the connection.
func (p *prober) listen(conn *tls.Conn) (status int, _ error) {
	if p.Protocol == MySQL && !p.OnHost {
		return 0, finishMySQL(conn)
	}
	if alpn := conn.ConnectionState().NegotiatedProtocol; alpn != http1 {
		if alpn == http2 {
			io.WriteString(conn, http2Preface) // if this fails, the read has the reason
		}
		conn.SetReadDeadline(time.Now().Add(quietTime))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return 0, err
		}
		return 0, nil
	}
	// If the write fails, the read has the reason.
	fmt.Fprintf(conn, "HEAD / HTTP/1.1\r\nHost: %s\r\nUser-Agent: chancery-probe\r\nConnection: close\r\n\r\n",
		cmp.Or(p.serverName, "localhost"))
	start := make([]byte, len("HTTP/1.1 200"))
	if n, err := io.ReadAtLeast(conn, start, len(start)); n == 0 {
		return 0, err
	}
	status, _ = strconv.Atoi(string(start[len("HTTP/1.1 "):])) // any other answer is an acceptance
	return status, nil
}

// describe says how a listener ended a connection: with a TLS alert, or by closing it.
func describe(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return fmt.Sprintf("TLS alert %q", strings.TrimPrefix(op.Err.Error(), "tls: "))
	} else if ok || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return Closed
	}
	return err.Error()
}
