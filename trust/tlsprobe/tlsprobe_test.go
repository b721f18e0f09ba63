package tlsprobe_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"8443": "8443", " :8443 ": "8443", "localhost:8443": "8443", "0.0.0.0:8443": "8443", "[::]:8443": "8443",
		"HTTPS://localhost:8443/": "8443", "tls://127.0.0.2:1": "127.0.0.2:1", "[::1]:65535": "[::1]:65535",
		"[::ffff:127.0.0.2]:1": "127.0.0.2:1", "postgresql://5432": "postgres://5432", "mariadb://3306": "mysql://3306",
	} {
		got, err := tlsprobe.Parse(text)
		if again, _ := tlsprobe.Parse(got.String()); err != nil || got.String() != want || again != got {
			t.Errorf("%q: got %s, %v; want %s", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"": "port", "0": "port", "65536": "port", "-1": "port", "localhost": "port", "::1": "port", "8443/health": "port",
		"http://80": "protocol", "://80": "protocol", "db.example:5432": "host", "[fe80::1%eth0]:443": "host",
	} {
		if _, err := tlsprobe.Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error about the %s", text, err, want)
		}
	}
}

func TestLists(t *testing.T) {
	got, err := tlsprobe.Canonical("1, localhost:1,,", "postgres://1")
	if err != nil || !slices.Equal(got, []string{"1", "postgres://1"}) {
		t.Errorf("got %q, %v", got, err)
	}
	for text, valid := range map[string]bool{
		"": true, "1,2,3,4,5,6,7,8,8": true, "1,2,3,4,5,6,7,8,9": false, "1,x": false,
	} {
		if _, err := tlsprobe.ParseAll(text); (err == nil) != valid {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

// Nothing is dialed here.
func TestOnlyTheOwnHostOrPodIsATarget(t *testing.T) {
	result := func(a netip.AddrPort, err error) string {
		if err != nil {
			return "refused"
		}
		return a.String()
	}
	pod := netip.MustParseAddr("203.0.113.7")
	for text, want := range map[string][2]string{
		"1":             {"127.0.0.1:1", "203.0.113.7:1"},
		"[::1]:1":       {"[::1]:1", "203.0.113.7:1"},
		"203.0.113.7:1": {"refused", "203.0.113.7:1"},
		"203.0.113.8:1": {"refused", "refused"},
		"224.0.0.1:1":   {"refused", "refused"},
	} {
		target := pkitest.Must(tlsprobe.Parse(text))
		if got := [2]string{result(target.OnHost()), result(target.InPod(pod))}; got != want {
			t.Errorf("%s: got %q on a host and in a pod, want %q", text, got, want)
		}
		if _, err := target.InPod(netip.Addr{}); err == nil {
			t.Errorf("%s is a target in a pod without an address", text)
		}
	}
	for _, own := range pkitest.Must(net.InterfaceAddrs()) {
		addr := netip.MustParsePrefix(own.String()).Addr()
		if got, err := (tlsprobe.Target{Host: addr, Port: 1}).OnHost(); err != nil || got.Addr() != addr {
			t.Errorf("the host's own %s: got %s, %v", addr, got, err)
		}
	}
}

// certificates are those of a server, and of a client under each of two roots. The server trusts only the first.
type certificates struct {
	server, good, bad *pkitest.CA
	roots             *x509.CertPool
}

func newCertificates(t *testing.T) *certificates {
	root := pkitest.New(t, "old", nil)
	leaf := func(parent *pkitest.CA) *pkitest.CA {
		return pkitest.New(t, "leaf", parent, func(s *pkitest.Spec) {
			s.IsCA = false
			s.KeyUsage = x509.KeyUsageDigitalSignature
			s.DNSNames = []string{"web.example"}
		})
	}
	c := &certificates{leaf(root), leaf(root), leaf(pkitest.New(t, "new", nil)), x509.NewCertPool()}
	c.roots.AddCert(root.Cert)
	return c
}

func (c *certificates) config(auth tls.ClientAuthType, protocols ...string) *tls.Config {
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{c.server.Cert.Raw}, PrivateKey: c.server.Key}},
		ClientAuth:   auth, ClientCAs: c.roots, NextProtos: protocols,
	}
}

// trusts completes a handshake, and then verifies the client as an application would.
func (c *certificates) trusts(conn *tls.Conn) bool {
	if conn.Handshake() != nil {
		return false
	}
	_, err := conn.ConnectionState().PeerCertificates[0].Verify(x509.VerifyOptions{Roots: c.roots})
	return err == nil
}

func serve(t *testing.T, handle func(net.Conn)) netip.AddrPort {
	l := pkitest.Must(net.Listen("tcp", "127.0.0.1:0"))
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			wg.Go(func() {
				defer conn.Close()
				handle(conn)
			})
		}
	})
	return netip.MustParseAddrPort(l.Addr().String())
}

func try(ctx context.Context, protocol string, address netip.AddrPort, client *pkitest.CA) tlsprobe.Result {
	e := tlsprobe.Endpoint{Protocol: protocol, Address: address, OnHost: true}
	return e.Try(ctx, []*x509.Certificate{client.Cert}, client.Key)
}

func postgresPreamble(conn net.Conn, answer string) bool {
	request := make([]byte, 8)
	io.ReadFull(conn, request)
	io.WriteString(conn, answer)
	return string(request) == "\x00\x00\x00\x08\x04\xd2\x16\x2f"
}

func mysqlPacket(payload string) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, uint32(len(payload))), payload...)
}

func mysqlPreamble(conn net.Conn, capabilities string) bool {
	conn.Write(mysqlPacket("\x0a8.4.0\x00" + "\x01\x00\x00\x00" + "abcdefgh\x00" + capabilities))
	request := make([]byte, 36)
	io.ReadFull(conn, request)
	return string(request[:4]) == "\x20\x00\x00\x01" && request[5]&0x0a == 0x0a // protocol 4.1 and SSL
}

func TestRefusalsInEachVersionAndProtocol(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	var wg sync.WaitGroup // each acceptance takes seconds of silence
	for protocol, preamble := range map[string]func(net.Conn) bool{
		tlsprobe.TLS:      func(net.Conn) bool { return true },
		tlsprobe.Postgres: func(conn net.Conn) bool { return postgresPreamble(conn, "S") },
		tlsprobe.MySQL:    func(conn net.Conn) bool { return mysqlPreamble(conn, "\xff\xff") },
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			name := protocol + ", " + tls.VersionName(version)
			config := c.config(tls.RequireAndVerifyClientCert)
			config.MaxVersion = version
			address := serve(t, func(conn net.Conn) {
				if !preamble(conn) {
					t.Errorf("%s: the preamble is wrong", name)
				}
				if data, _ := io.ReadAll(tls.Server(conn, config)); len(data) > 0 {
					t.Errorf("%s: the probe sent %q", name, data)
				}
				io.Copy(io.Discard, conn) // a reset could overtake the alert
			})
			wg.Go(func() {
				good := try(t.Context(), protocol, address, c.good)
				bad := try(t.Context(), protocol, address, c.bad)
				if good.Err != nil || good.Refusal() != "" || !c.server.Cert.Equal(good.Served[0]) {
					t.Errorf("%s, the trusted root: %+v", name, good)
				}
				if bad.Err != nil || bad.RefusalBeside(good) != `TLS alert "unknown certificate authority"` {
					t.Errorf("%s, another root: %+v", name, bad)
				}
			})
		}
	}
	wg.Wait()
}

func TestRefusalsAfterTheHandshake(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	for _, x := range []struct {
		good, bad int // the status; 0 closes the connection
		want      string
	}{
		{200, 400, "HTTP status 400"}, {404, 495, "HTTP status 495"}, {200, 403, "HTTP status 403"},
		{401, 401, ""}, {200, 503, ""}, {200, 0, "it closed the connection without a TLS alert"},
	} {
		address := serve(t, func(raw net.Conn) {
			conn := tls.Server(raw, c.config(tls.RequireAnyClientCert, "h2", "http/1.1"))
			status := x.bad
			if c.trusts(conn) {
				status = x.good
			}
			if status == 0 {
				return
			}
			r, err := http.ReadRequest(bufio.NewReader(conn))
			if err != nil || r.Method != "HEAD" || r.Host != "web.example" || conn.ConnectionState().ServerName != r.Host {
				t.Errorf("got %+v, %v", r, err)
			}
			fmt.Fprintf(conn, "HTTP/1.1 %d Text\r\n\r\n", status)
		})
		good := try(t.Context(), tlsprobe.TLS, address, c.good)
		bad := try(t.Context(), tlsprobe.TLS, address, c.bad)
		if got := bad.RefusalBeside(good); got != x.want || good.Refusal() != "" || errors.Join(good.Err, bad.Err) != nil {
			t.Errorf("%+v: got %q from %+v and %+v", x, got, good, bad)
		}
	}
}

func TestAListenerOfAnotherProtocolIsProbedWithoutALPN(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	config := c.config(tls.RequireAndVerifyClientCert, "mqtt")
	address := serve(t, func(conn net.Conn) {
		io.WriteString(tls.Server(conn, config), "greeting")
		io.Copy(io.Discard, conn)
	})
	good := try(t.Context(), tlsprobe.TLS, address, c.good)
	bad := try(t.Context(), tlsprobe.TLS, address, c.bad)
	if good.Err != nil || good.Refusal() != "" || bad.Refusal() == "" {
		t.Errorf("got %+v and %+v", good, bad)
	}
}

func TestListenersThatProveNothing(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	says := func(data []byte) func(net.Conn) { return func(conn net.Conn) { conn.Write(data) } }
	for name, x := range map[string]struct {
		protocol string
		handle   func(net.Conn)
		want     string
	}{
		"no client certificates": {tlsprobe.TLS,
			func(conn net.Conn) { tls.Server(conn, c.config(tls.NoClientCert)).Handshake() }, "asks for no client"},
		"plaintext":              {tlsprobe.TLS, says([]byte("220 ready\r\n")), ""},
		"PostgreSQL without TLS": {tlsprobe.Postgres, func(c net.Conn) { postgresPreamble(c, "N") }, "not offer TLS"},
		"MySQL without TLS":      {tlsprobe.MySQL, func(c net.Conn) { mysqlPreamble(c, "\xff\xf7") }, "not offer TLS"},
		"a blocked host":         {tlsprobe.MySQL, says(mysqlPacket("\xff\x69\x04Host is blocked")), "error 1129"},
		"a short greeting":       {tlsprobe.MySQL, says(mysqlPacket("\x0a8\x00")), "not MySQL's"},
		"an empty greeting":      {tlsprobe.MySQL, says(mysqlPacket("")), "not MySQL's"},
		"another greeting":       {tlsprobe.MySQL, says([]byte("SSH-2.0-x\r\n")), "not MySQL's"},
	} {
		r := try(t.Context(), x.protocol, serve(t, x.handle), c.bad)
		if r.Err == nil || !strings.Contains(r.Err.Error(), x.want) || r.Refusal() != "" {
			t.Errorf("%s: got %+v, want an error with %q", name, r, x.want)
		}
	}
	closed := netip.MustParseAddrPort(process.FreeAddr(t))
	if r := try(t.Context(), tlsprobe.TLS, closed, c.bad); r.Err == nil || r.Refusal() != "" {
		t.Errorf("a closed port: got %+v", r)
	}
}

func TestACanceledProbeIsNoRefusal(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	ctx, cancel := context.WithCancel(t.Context())
	address := serve(t, func(conn net.Conn) {
		tls.Server(conn, c.config(tls.RequireAndVerifyClientCert, "http/1.1")).Handshake()
		cancel()
		io.Copy(io.Discard, conn)
	})
	if r := try(ctx, tlsprobe.TLS, address, c.good); !errors.Is(r.Err, context.Canceled) || r.Refusal() != "" {
		t.Errorf("got %+v", r)
	}
}

func TestGRPCAndNATS(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	config := c.config(tls.RequireAndVerifyClientCert)
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
	l := pkitest.Must(net.Listen("tcp", "127.0.0.1:0"))
	go server.Serve(l)
	defer server.Stop()
	control := &pkitest.CA{Cert: pkitest.Must(tlsprobe.Untrusted(c.good.Cert))[0], Key: c.good.Key}
	for name, address := range map[string]netip.AddrPort{
		"gRPC": netip.MustParseAddrPort(l.Addr().String()),
		"NATS": serve(t, func(conn net.Conn) {
			fmt.Fprintf(conn, "INFO {\"server_name\":%q}\r\n", strings.Repeat("n", 10_000))
			io.WriteString(tls.Server(conn, config), "PING\r\n")
			io.Copy(io.Discard, conn)
		}),
	} {
		if r := try(t.Context(), tlsprobe.TLS, address, c.good); !r.Accepted() {
			t.Errorf("%s, the trusted root: %+v", name, r)
		}
		for _, client := range []*pkitest.CA{c.bad, control} {
			if r := try(t.Context(), tlsprobe.TLS, address, client); !strings.Contains(r.Refusal(), "unknown cert") {
				t.Errorf("%s, a certificate from %s: %+v", name, client.Cert.Issuer, r)
			}
		}
	}
}

func TestFailedHandshakesStayBelowMySQLsLimit(t *testing.T) {
	t.Parallel()
	c := newCertificates(t)
	address := serve(t, func(conn net.Conn) {
		mysqlPreamble(conn, "\xff\xff")
		tls.Server(conn, c.config(tls.RequireAndVerifyClientCert)).Handshake()
	})
	for _, protocol := range []string{tlsprobe.MySQL, tlsprobe.TLS} { // the second is a user's mistake
		inPod := tlsprobe.Endpoint{Protocol: protocol, Address: address}
		refused := inPod.Try(t.Context(), []*x509.Certificate{c.bad.Cert}, c.bad.Key)
		onHost := try(t.Context(), protocol, address, c.bad)
		synctest.Test(t, func(t *testing.T) {
			var l tlsprobe.Lockout
			if l.Record(onHost); !l.Until().IsZero() {
				t.Error("a probe from the loopback address counts")
			}
			for n, end := 1, time.Now().AddDate(10, 0, 0); time.Now().Before(end); n++ {
				if n == 90 {
					t.Fatalf("%s: %d handshakes have failed by %v", protocol, n, time.Now())
				}
				l.Record(refused)
				time.Sleep(time.Until(l.Until()))
			}
		})
	}
}
