package network

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// greeter is a proxy whose tunnels name their target and then close.
var greeter = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodConnect || r.Header.Get("Proxy-Authorization") != "Basic dXNlcjpzM2NyZXQ=" {
		w.WriteHeader(http.StatusProxyAuthRequired)
		return
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err == nil {
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\n\r\ntunnel to %s", r.Host)
		conn.Close()
	}
})

func TestDial(t *testing.T) {
	plain := httptest.NewServer(greeter)
	secure := httptest.NewTLSServer(greeter)
	defer plain.Close()
	defer secure.Close()
	roots := x509.NewCertPool()
	roots.AddCert(secure.Certificate())
	with := func(s *httptest.Server, user string) string { return strings.Replace(s.URL, "//", "//"+user+"@", 1) }
	good := with(plain, "user:s3cret")
	named := "through the proxy " + plain.URL + " from HTTPS_PROXY: "
	only := func(address string) error {
		if address != "192.0.2.7:443" {
			return errors.New("forbidden " + address)
		}
		return nil
	}
	for name, c := range map[string]struct {
		proxy, except, server string
		dialer                Dialer
		want                  string
	}{
		"no proxy":       {server: "ca.example:1", want: "direct to 192.0.2.1:1"},
		"http":           {proxy: good, server: "ca.example:1", want: "tunnel to ca.example:1"},
		"no scheme":      {proxy: good[len("http://"):], server: "ca.example:1", want: "tunnel to ca.example:1"},
		"excepted name":  {proxy: good, except: ".example", server: "ca.example:1", want: "direct to 192.0.2.1:1"},
		"loopback":       {proxy: good, server: "127.0.0.1:1", want: "direct"},
		"wrong password": {proxy: with(plain, "user:s3cret2"), server: "ca.example:1", want: named + "it answered 407"},
		"other scheme":   {proxy: "ftp://user:s3cret@127.0.0.1:1", server: "ca.example:1", want: "its scheme is not"},
		"bare percent":   {proxy: with(plain, "user:s3cret%x"), server: "ca.example:1", want: "percent-encode"},
		"bare hash":      {proxy: with(plain, "user:s3cret#x"), server: "ca.example:1", want: "percent-encode"},
		"bare slash":     {proxy: with(plain, "s3cret:1/x"), server: "ca.example:1", want: "percent-encode"},
		"unknown CA":     {proxy: with(secure, "user:s3cret"), server: "ca.example:1", want: "SSL_CERT_FILE"},
		"https": {
			proxy: with(secure, "user:s3cret"), server: "ca.example:1", dialer: Dialer{ProxyRoots: roots},
			want: "tunnel to ca.example:1",
		},
		"checked":   {proxy: good, server: "192.0.2.7:443", dialer: Dialer{Check: only}, want: "tunnel to 192.0.2.7:443"},
		"forbidden": {proxy: good, server: "192.0.2.8:443", dialer: Dialer{Check: only}, want: "forbidden 192.0.2.8:443"},
	} {
		t.Run(name, func(t *testing.T) {
			for key, value := range map[string]string{"HTTPS_PROXY": c.proxy, "NO_PROXY": c.except} {
				t.Setenv(key, value)
				t.Setenv(strings.ToLower(key), value)
			}
			c.dialer.Direct = func(_ context.Context, _, address string) (net.Conn, error) {
				return nil, errors.New("direct to " + address)
			}
			conn, err := c.dialer.To(c.server)(t.Context(), "192.0.2.1:1")
			got := fmt.Sprint(err)
			if err == nil {
				defer conn.Close()
				data, _ := io.ReadAll(conn)
				got = string(data)
			}
			if !strings.Contains(got, c.want) || strings.Contains(got, "s3cret") {
				t.Errorf("got %q; want %q, and no password", got, c.want)
			}
		})
	}
}

func TestSOCKS(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		message := make([]byte, 300)
		conn.Read(message)
		conn.Write([]byte{5, 0}) // no authentication
		n, _ := conn.Read(message)
		conn.Write(append([]byte{5, 0, 0, 1, 0, 0, 0, 0, 0, 0}, message[5:n-2]...)) // success, and then the target's name
	}()
	t.Setenv("HTTPS_PROXY", "socks5://"+l.Addr().String())
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "")
	conn, err := NewDialer().Dial(t.Context(), "tcp", "ca.example:443")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got, _ := io.ReadAll(conn); string(got) != "ca.example" {
		t.Errorf("the proxy was asked for %q", got)
	}
}
