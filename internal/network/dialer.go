package network

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpproxy"
)

// DialFunc has the signature of net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// ProxyFor returns the proxy for an address of the form host:port, or nil if it is dialed directly.
func ProxyFor(address string) *url.URL {
	if IsSimulated() {
		return nil
	}
	config := httpproxy.FromEnvironment()
	if config.HTTPSProxy != "" && !wellFormed(config.HTTPSProxy) {
		config.HTTPSProxy = malformed + "://proxy"
	}
	proxy, _ := config.ProxyFunc()(&url.URL{Scheme: "https", Host: address}) // only an http URL can cause an error
	return proxy
}

// malformed is the scheme that ProxyFor returns for an invalid HTTPS_PROXY, so that dialing fails. Package httpproxy
// would ignore such an address, or take a part of its password for the host.
const malformed = "malformed"

var errMalformed = errors.New("HTTPS_PROXY is not an address such as http://proxy.example:3128; percent-encode " +
	"characters such as /, # and % in its password")

// wellFormed reports whether a proxy's address parses. An "@" after the host shows that an unescaped character in the
// password has ended the host early.
func wellFormed(proxy string) bool {
	if !strings.Contains(proxy, "://") {
		proxy = "http://" + proxy
	}
	u, err := url.Parse(proxy)
	return err == nil && u.Hostname() != "" && !strings.Contains(u.Path+u.RawQuery+u.Fragment, "@")
}

// Dialer connects directly or through the proxy.
type Dialer struct {
	// Direct connects to a destination that has no proxy.
	Direct DialFunc
	// ProxyRoots verify an https proxy that the system's roots do not. Optional.
	ProxyRoots *x509.CertPool
	// Check, if set, must accept each IP address and port of a destination behind the proxy. The name is then resolved
	// here, and the proxy gets a checked address, so that DNS cannot lead it elsewhere.
	Check func(address string) error
}

// NewDialer returns a Dialer that any goroutine may use.
func NewDialer() Dialer { return Dialer{Direct: DirectDialer(new(net.Dialer))} }

// Dial is like net.Dialer.DialContext, for TCP.
func (d Dialer) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	return d.To(address)(ctx, address)
}

// To returns the argument of grpc.WithContextDialer for a server. NO_PROXY is matched against the server's name, even
// if the result is called with one of its IP addresses.
func (d Dialer) To(server string) func(ctx context.Context, address string) (net.Conn, error) {
	proxy := ProxyFor(server)
	return func(ctx context.Context, address string) (net.Conn, error) {
		if proxy == nil {
			return d.Direct(ctx, "tcp", address)
		}
		if proxy.Scheme == malformed {
			return nil, errMalformed
		}
		targets, err := d.checked(ctx, server)
		if err != nil {
			return nil, err
		}
		for _, target := range targets {
			var conn net.Conn
			if conn, err = d.tunnel(ctx, proxy, target); err == nil {
				return conn, nil
			}
		}
		return nil, fmt.Errorf("connecting to %s through the proxy %s://%s from HTTPS_PROXY: %w",
			server, proxy.Scheme, proxy.Host, err)
	}
}

// checked returns the targets to ask the proxy for, in order: the server's name, or with d.Check its checked addresses.
func (d Dialer) checked(ctx context.Context, server string) ([]string, error) {
	if d.Check == nil {
		return []string{server}, nil
	}
	name, port, err := net.SplitHostPort(server)
	if err != nil {
		return nil, err
	}
	all, err := Resolver().LookupHost(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("the address must be checked before the proxy is used: %w", err)
	}
	for i, ip := range all {
		all[i] = net.JoinHostPort(ip, port)
		if err := d.Check(all[i]); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Transport returns an HTTP transport that uses d. The roots of config may also verify the proxy.
func (d Dialer) Transport(config *tls.Config) *http.Transport {
	d.ProxyRoots = config.RootCAs
	return &http.Transport{TLSClientConfig: config, DialContext: d.Dial}
}
