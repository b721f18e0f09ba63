package ads_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/test/process"
)

// startCapturedWeb starts only the proxy of web, with capture. Its ports are declared as TCP.
func (w *podPair) startCapturedWeb(ports ...uint16) {
	must(w.web.t, w.web.inside(func() error {
		return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
	}))
	var declared []mesh.Port
	for _, p := range ports {
		declared = append(declared, port(p, mesh.TCP, web(p, true)))
	}
	put(w.table, service("web", 1, declared...))
	w.web.startEnvoy(ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(webIP), netip.MustParseAddr("fd00::2")}})
	w.web.awaitReady()
}

// serveNamingPeer starts an application that answers a client's first line with the address that it sees, and then
// calls handle.
func (p *pod) serveNamingPeer(port int, handle func(net.Conn)) {
	var l net.Listener
	must(p.t, p.inside(func() (err error) {
		// Go's own keepalive probes would stand in for the proxy's.
		l, err = (&net.ListenConfig{KeepAlive: -1}).Listen(p.t.Context(), "tcp", fmt.Sprint("[::]:", port))
		return err
	}))
	p.t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				bufio.NewReader(c).ReadString('\n')
				fmt.Fprintln(c, c.RemoteAddr().(*net.TCPAddr).IP)
				handle(c)
			}()
		}
	}()
}

func echoUntilClosed(c net.Conn) { io.Copy(c, c) }

// askPeerName returns a connection of a client without a proxy, and the address at which the application sees it.
func (w *podPair) askPeerName(address string) (net.Conn, string) {
	conn, err := w.client.dial(uncaptured, address)
	must(w.web.t, err)
	w.web.t.Cleanup(func() { conn.Close() })
	fmt.Fprint(conn, "? who am I\r\n") // long enough for the proxy to tell it from TLS and HTTP
	return conn, readLine(conn)
}

// openAsRemote returns a connection on which the application has seen the remote address.
func (w *podPair) openAsRemote(port int) net.Conn {
	w.web.t.Helper()
	conn, got := w.askPeerName(fmt.Sprint(webIP, ":", port))
	if got != "192.88.99.6" {
		w.web.t.Fatalf("the application's answer on port %d: %s", port, got)
	}
	return conn
}

func (p *pod) setNetSysctl(name, value string) {
	must(p.t, p.inside(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) }))
}

func TestOnlyAGatewaySeesItsClientsAsLocal(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.serveNamingPeer(7000, echoUntilClosed)
		w.web.serve("[::]:7001", nil, func(out http.ResponseWriter, r *http.Request) {
			host, _, _ := net.SplitHostPort(r.RemoteAddr)
			fmt.Fprint(out, host)
		})
		w.startCapturedWeb(7000)
		expect := func(v4, v6 string) {
			t.Helper()
			for host, want := range map[string]string{webIP: v4, "[fd00::2]": v6} {
				w.web.expect("TCP", want, func() string { _, got := w.askPeerName(host + ":7000"); return got })
				w.web.expect("HTTP", want, func() string { return w.client.get(uncaptured, "http://"+host+":7001/") })
			}
		}
		expect("192.88.99.6", "64:ff9b::c058:6306")
		open := w.openAsRemote(7000)

		permissive := policy.PeerModes{Mode: policy.Permissive}
		w.web.enforce(permissive, func(s *policy.Set) { s.Workload.Labels = map[string]string{gateway.ProxiesLabel: "0"} })
		expect("127.0.0.6", "::6")
		w.web.enforce(permissive)
		expect("192.88.99.6", "64:ff9b::c058:6306")
		fmt.Fprintln(open, "still open")
		if got := readLine(open); got != "still open" {
			t.Errorf("a connection from before the label: %s", got)
		}
	})
}

// If Envoy chose a port when it binds, that would serve one connection, and stay taken for a minute after it.
func TestConnectionsToTheApplicationShareTheirPorts(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.serveNamingPeer(7000, echoUntilClosed)
		w.web.serveNamingPeer(7001, echoUntilClosed)
		w.startCapturedWeb(7000, 7001)
		w.web.setNetSysctl("ipv4/ip_local_port_range", "20000 20009")
		for range 8 {
			w.openAsRemote(7000)
			w.openAsRemote(7001)
		}
	})
}

// The kernel tracks a half-closed connection for 60 s, which the test halves.
func TestTranslatedConnectionsOutlastASilence(t *testing.T) {
	if !process.Full() {
		t.Skip("waits for 45 s; set CHANCERY_FULL=1")
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		const silence, step = 45 * time.Second, 32 << 10
		w.web.serveNamingPeer(7000, func(net.Conn) { time.Sleep(silence) })
		w.web.serveNamingPeer(7001, func(c net.Conn) {
			var size int
			fmt.Fscanln(c, &size)
			c.Write(make([]byte, size))
		})
		w.startCapturedWeb(7000, 7001)
		w.web.setNetSysctl("netfilter/nf_conntrack_tcp_timeout_close_wait", "30")
		w.web.setNetSysctl("ipv4/tcp_fin_timeout", "1")
		expectEnd := func(conn net.Conn, want int) {
			conn.SetDeadline(time.Now().Add(silence + process.Timeout))
			if n, err := io.Copy(io.Discard, conn); n != int64(want) || err != nil {
				t.Errorf("from %s: %d bytes, want %d and the end: %v", conn.RemoteAddr(), n, want, err)
			}
		}

		// Some of these downloads end in the proxy's receive buffer. The application's socket is then gone, and the
		// proxy's keepalive probe meets a reset while it still has data to read.
		stalled := map[int]net.Conn{}
		for size := step; size <= 2<<20; size += step {
			stalled[size] = w.openAsRemote(7001)
			fmt.Fprintln(stalled[size], size)
		}
		waiting := w.openAsRemote(7000)
		must(t, waiting.(*net.TCPConn).CloseWrite())
		expectEnd(waiting, 0)
		for size, conn := range stalled {
			expectEnd(conn, size)
		}
	})
}
