package network

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	socks "golang.org/x/net/proxy"
)

const (
	tunnelTimeout = 30 * time.Second
	maxResponse   = 64 << 10 // of the proxy's response header
)

// tunnel returns a connection to target through a proxy.
func (d Dialer) tunnel(ctx context.Context, proxy *url.URL, target string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, tunnelTimeout)
	defer cancel()
	if proxy.Scheme == "socks5" || proxy.Scheme == "socks5h" {
		dialer, err := socks.FromURL(proxy, new(net.Dialer))
		if err != nil {
			return nil, err
		}
		return dialer.(socks.ContextDialer).DialContext(ctx, "tcp", target)
	}
	conn, err := d.dialProxy(ctx, proxy)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	tunnel, err := connect(conn, proxy.User, target)
	if !stop() {
		err = fmt.Errorf("it did not respond: %w", ctx.Err())
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return tunnel, nil
}

// dialProxy connects to an http or https proxy. It verifies the latter with the system's roots, and then with
// ProxyRoots.
func (d Dialer) dialProxy(ctx context.Context, proxy *url.URL) (net.Conn, error) {
	switch proxy.Scheme {
	case "http":
		return new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), "80")))
	case "https":
		with := func(roots *x509.CertPool) (net.Conn, error) {
			return (&tls.Dialer{Config: &tls.Config{RootCAs: roots}}).
				DialContext(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), "443")))
		}
		conn, err := with(nil)
		if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted && d.ProxyRoots != nil {
			conn, err = with(d.ProxyRoots)
		}
		if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
			err = fmt.Errorf("%w; add the proxy's CA to the system's roots, or to the file in SSL_CERT_FILE", err)
		}
		return conn, err
	}
	return nil, errors.New("its scheme is not http, https or socks5")
}

// connect makes the CONNECT request of RFC 9110, section 9.3.6.
func connect(conn net.Conn, user *url.Userinfo, target string) (net.Conn, error) {
	q := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: target}, Host: target, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		q.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := q.Write(conn); err != nil {
		return nil, err
	}
	r := bufio.NewReader(io.LimitReader(conn, maxResponse))
	response, err := http.ReadResponse(r, q) // its body is the tunnel, so it is not closed
	if err != nil {
		return nil, fmt.Errorf("reading its response: %w", err)
	}
	if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("it answered %d %s", response.StatusCode, http.StatusText(response.StatusCode))
	}
	return &tunneled{conn, io.MultiReader(io.LimitReader(r, int64(r.Buffered())), conn)}, nil
}

// tunneled is a connection that first returns what was read together with the proxy's response.
type tunneled struct {
	net.Conn
	r io.Reader
}

// Read implements net.Conn.
func (t *tunneled) Read(b []byte) (int, error) { return t.r.Read(b) }
