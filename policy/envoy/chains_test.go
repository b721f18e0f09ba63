package envoy_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/test/process"
)

// getOnly allows only GET requests. On a TCP filter chain it allows nothing, so a test can tell which kind of chain
// handled a connection.
var getOnly = &policy.Authorization{
	Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: "get"}, Action: policy.Allow,
	Rules: []policy.Rule{{To: []policy.Clause{{{Field: policy.FieldMethod, Values: []policy.Value{{Type: policy.Exact, Text: "GET"}}}}}}},
}

// clients describes the test clients by name: whether each uses TLS and presents a certificate, and its ALPN protocols.
var clients = map[string]struct {
	tls  bool
	cert bool
	alpn []string
}{
	"plain":         {},
	"mesh http":     {true, true, []string{"istio-http/1.1"}},
	"mesh tcp":      {true, true, []string{"istio-peer-exchange", "istio"}},
	"mtls no alpn":  {true, true, nil},
	"mtls http":     {true, true, []string{"http/1.1"}},
	"tls no cert":   {true, false, nil},
	"mesh, no cert": {true, false, []string{"istio-http/1.1"}},
}

// TestChains checks each kind of client against each mTLS mode and protocol on a real Envoy. The expectations follow
// The expectations follow Istio: "-" is a closed connection, "http" a response through an HTTP chain, "plain" a
// response through a TCP chain, and "tls" a handshake passed through to the workload. HTTP and auto ports have a policy
// that allows only HTTP.
func TestChains(t *testing.T) {
	cases := []struct {
		mode     policy.Mode
		protocol envoy.Protocol
		want     map[string]string
	}{
		{policy.Strict, envoy.ProtocolHTTP, map[string]string{"plain": "-", "mesh http": "http", "mesh tcp": "http", "mtls no alpn": "http", "mtls http": "http",
			"tls no cert": "-", "mesh, no cert": "-"}},
		{policy.Permissive, envoy.ProtocolHTTP, map[string]string{"plain": "http", "mesh http": "http", "mesh tcp": "http", "mtls no alpn": "-", "mtls http": "-",
			"tls no cert": "-", "mesh, no cert": "-"}},
		{policy.Disable, envoy.ProtocolHTTP, map[string]string{"plain": "http", "mesh http": "-", "mesh tcp": "-", "mtls no alpn": "-", "mtls http": "-",
			"tls no cert": "-", "mesh, no cert": "-"}},
		{policy.Strict, envoy.ProtocolTCP, map[string]string{"plain": "-", "mesh http": "plain", "mesh tcp": "plain", "mtls no alpn": "plain", "mtls http": "plain",
			"tls no cert": "-", "mesh, no cert": "-"}},
		{policy.Permissive, envoy.ProtocolTCP, map[string]string{"plain": "plain", "mesh http": "plain", "mesh tcp": "plain", "mtls no alpn": "tls",
			"mtls http": "tls", "tls no cert": "tls", "mesh, no cert": "-"}},
		{policy.Disable, envoy.ProtocolTCP, map[string]string{"plain": "plain", "mesh http": "tls", "mesh tcp": "tls", "mtls no alpn": "tls", "mtls http": "tls",
			"tls no cert": "tls", "mesh, no cert": "tls"}},
		{policy.Strict, envoy.ProtocolAuto, map[string]string{"plain": "-", "mesh http": "http", "mesh tcp": "-", "mtls no alpn": "-", "mtls http": "-",
			"tls no cert": "-", "mesh, no cert": "-"}},
		{policy.Permissive, envoy.ProtocolAuto, map[string]string{"plain": "http", "mesh http": "http", "mesh tcp": "-", "mtls no alpn": "-", "mtls http": "-",
			"tls no cert": "-", "mesh, no cert": "-"}},
		{policy.Disable, envoy.ProtocolAuto, map[string]string{"plain": "http", "mesh http": "-", "mesh tcp": "-", "mtls no alpn": "-", "mtls http": "-",
			"tls no cert": "-", "mesh, no cert": "-"}},
	}
	w := newProtectedWorkload(t)
	var listeners []*listenerv3.Listener
	for _, c := range cases {
		set := &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: c.mode}}
		upstream := "workload-tcp"
		if c.protocol != envoy.ProtocolTCP {
			set.Authorizations = []*policy.Authorization{getOnly}
			upstream = "workload-http"
		}
		listeners = append(listeners, w.listener(t, set, envoy.ListenerOptions{Protocol: c.protocol, Upstream: upstream}))
	}
	w.start(t, listeners)
	for i, c := range cases {
		address := addressOf(listeners[i])
		for name := range clients {
			want, ok := c.want[name]
			if !ok {
				t.Fatalf("nothing is expected of %q", name)
			}
			t.Run(fmt.Sprintf("%s %s %s", c.mode, c.protocol, name), func(t *testing.T) {
				got, err := w.ask(address, name, c.protocol != envoy.ProtocolTCP)
				if got != want {
					t.Errorf("got %s (%v), expected %s", got, err, want)
				}
			})
		}
	}
}

// listener compiles a listener for the set on a free port.
func (w *protectedWorkload) listener(t *testing.T, set *policy.Set, o envoy.ListenerOptions) *listenerv3.Listener {
	t.Helper()
	e, err := policy.NewEffective(set)
	if err != nil {
		t.Fatal(err)
	}
	o.Address = netip.MustParseAddrPort(process.FreeAddr(t))
	l, _, err := envoy.Listener(e, o)
	if err != nil {
		t.Fatal(err)
	}
	w.fromFiles(t, l)
	return l
}

func addressOf(l *listenerv3.Listener) string {
	a := l.Address.GetSocketAddress()
	return fmt.Sprintf("%s:%d", a.GetAddress(), a.GetPortValue())
}

func (w *protectedWorkload) dial(address, client string) (net.Conn, error) {
	c := clients[client]
	d := net.Dialer{Timeout: 10 * time.Second}
	if !c.tls {
		return d.Dial("tcp", address)
	}
	config := &tls.Config{InsecureSkipVerify: true, NextProtos: c.alpn, ServerName: "httpbin.foo"}
	if c.cert {
		config.Certificates = []tls.Certificate{w.client}
	}
	return tls.DialWithDialer(&d, "tcp", address, config)
}

// ask connects as the named client, and returns the workload's response, or "-" on failure.
func (w *protectedWorkload) ask(address, client string, isHTTP bool) (string, error) {
	if isHTTP {
		h := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext:       func(context.Context, string, string) (net.Conn, error) { return w.dial(address, client) },
		}}
		res, err := h.Get("http://" + address + "/x")
		if err != nil {
			return "-", err
		}
		defer res.Body.Close()
		b, err := io.ReadAll(res.Body)
		if err != nil || res.StatusCode != http.StatusOK {
			return "-", fmt.Errorf("status %d: %w", res.StatusCode, err)
		}
		got, from, _ := strings.Cut(string(b), " ")
		if mesh := clients[client].cert; mesh != strings.Contains(from, "spiffe://cluster.local/ns/foo/sa/client") {
			return "-", fmt.Errorf("the workload was told that %q calls", from)
		}
		return got, nil
	}
	c, err := w.dial(address, client)
	if err != nil {
		return "-", err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := io.WriteString(c, "more than Envoy needs to see that this is no TLS\n"); err != nil {
		return "-", err
	}
	b, err := io.ReadAll(c)
	if len(b) == 0 {
		return "-", err
	}
	return string(b), nil
}

// TestVersions checks that TLS versions below 1.2 are refused, and those below 1.3 if Min13 is set.
func TestVersions(t *testing.T) {
	w := newProtectedWorkload(t)
	set := &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Strict}}
	both := w.listener(t, set, envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http"})
	newer := w.listener(t, set, envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http", TLS: envoy.InboundTLS{Min13: true}})
	w.start(t, []*listenerv3.Listener{both, newer})
	for _, c := range []struct {
		listener *listenerv3.Listener
		version  uint16
		ok       bool
	}{
		{both, tls.VersionTLS11, false}, {both, tls.VersionTLS12, true}, {both, tls.VersionTLS13, true},
		{newer, tls.VersionTLS12, false}, {newer, tls.VersionTLS13, true},
	} {
		conn, err := tls.Dial("tcp", addressOf(c.listener), &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{w.client}, MinVersion: c.version, MaxVersion: c.version,
		})
		if (err == nil) != c.ok {
			t.Errorf("%s to %s: %v", tls.VersionName(c.version), c.listener.Name, err)
		}
		if err == nil {
			conn.Close()
		}
	}
}
