package ads_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func (p *pod) drainer() *drain.Proxy {
	transport := p.transport(uncaptured)
	p.t.Cleanup(transport.CloseIdleConnections)
	return &drain.Proxy{
		Admin: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), ads.AdminPort), Dir: p.dir,
		Net: os.DirFS(fmt.Sprintf("/proc/%d/net", p.envoy.PID())), Client: &http.Client{Transport: transport},
		Logger: slog.New(slog.NewTextHandler(p.t.Output(), nil)),
	}
}

// getOn makes a request on a connection, and returns the response without reading its body.
func getOn(t *testing.T, c net.Conn, path string, headers ...string) *http.Response {
	t.Helper()
	c.SetDeadline(time.Now().Add(ioTimeout))
	io.WriteString(c, head("GET "+path, headers...))
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	must(t, err)
	return r
}

func TestShutdownLosesNothing(t *testing.T) {
	// More than a client's socket takes. The application's own socket takes it all, so that it can finish and exit.
	const size, filePort, tcpPort = 700_000, 7020, 7021
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		var written sync.WaitGroup
		app := &http.Server{Protocols: new(http.Protocols)}
		app.Protocols.SetHTTP1(true)
		app.Protocols.SetUnencryptedHTTP2(true)
		app.Handler = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/file" {
				out.Header().Set("Content-Length", fmt.Sprint(size))
				out.Write(make([]byte, size))
				http.NewResponseController(out).Flush()
				written.Done()
			}
		})
		for _, port := range []int{filePort, tcpPort} {
			l := w.web.listen(port)
			must(t, pkitest.Must(l.(*net.TCPListener).SyscallConn()).Control(func(fd uintptr) {
				must(t, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, size))
			}))
			go app.Serve(l)
		}
		go new(scripted).serve(w.web.listen(scriptedPort))
		put(w.table, service("web", 1, port(80, mesh.HTTP, web(filePort, true)), port(82, mesh.TCP, web(tcpPort, true)),
			port(81, mesh.HTTP, mesh.Endpoint{Address: "127.0.0.1", Port: scriptedPort})))
		w.web.ip("route add default via " + clientIP)
		w.startCaptured()
		address := fmt.Sprint(webIP, ":", filePort)
		open := func(p *pod, uid int, address string) net.Conn {
			conn := pkitest.Must(p.dial(uid, address))
			t.Cleanup(func() { conn.Close() })
			return conn
		}
		idle := open(c, uncaptured, address)
		outbound := open(w.web, captured, "10.96.0.1:81")
		for _, conn := range []net.Conn{idle, outbound} {
			r := getOn(t, conn, "/")
			if io.Copy(io.Discard, r.Body); r.Close {
				t.Error("a connection is closed before the drain")
			}
		}

		proxy := w.web.drainer()
		must(t, proxy.Start(t.Context()))
		w.web.expect("a new connection is served once", "200 true", func() string {
			r := getOn(t, open(c, uncaptured, address), "/")
			return fmt.Sprint(r.StatusCode, r.Close)
		})
		if got := c.get(captured, "http://10.96.0.1/"); got != "" {
			t.Errorf("a client with a proxy got %q", got)
		}

		// Clients stop reading: two close their TCP windows, and one that of HTTP/2.
		written.Add(4)
		http2 := c.transport(uncaptured)
		http2.Protocols = new(http.Protocols)
		http2.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
		http2.Protocols.SetUnencryptedHTTP2(true)
		defer http2.CloseIdleConnections()
		downloads := []*http.Response{
			getOn(t, open(c, uncaptured, address), "/file"),
			getOn(t, open(c, uncaptured, fmt.Sprint(webIP, ":", tcpPort)), "/file"),
			pkitest.Must((&http.Client{Transport: http2}).Get("http://" + address + "/file")),
		}
		proxied := getOn(t, open(c, captured, "10.96.0.1:80"), "/file", "Connection: close")
		written.Wait()

		// This takes longer than Envoy by default waits for a client to read a connection's last response.
		if got := readLine(idle); got != "closed" {
			t.Errorf("an idle connection: %s", got)
		}
		if r := getOn(t, outbound, "/"); r.StatusCode != http.StatusOK || r.Close {
			t.Errorf("outbound: %s, closed: %t", r.Status, r.Close)
		}
		outbound.Close()
		if n, err := io.Copy(io.Discard, proxied.Body); n != size {
			t.Errorf("a client with a proxy got %d of %d bytes: %v", n, size, err)
		}

		// Only the last download has to keep the proxy running on its own, so the long form has the other order.
		if process.Full() {
			slices.Reverse(downloads)
		}
		stall := 400 * time.Millisecond
		if process.Full() {
			stall = 7 * time.Second // past Envoy's wait after a GOAWAY, and the one for a peer that is gone
		}
		for _, r := range downloads {
			ctx, cancel := context.WithTimeout(t.Context(), stall)
			if err := proxy.Finish(ctx); err == nil {
				t.Errorf("the proxy may exit before an %s download is delivered", r.Proto)
			}
			cancel()
			if n, err := io.Copy(io.Discard, r.Body); n != size {
				t.Errorf("%s: got %d of %d bytes: %v", r.Proto, n, size, err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), ioTimeout)
		defer cancel()
		must(t, proxy.Finish(ctx))
		c.expect("new connections are refused", "true", func() string {
			conn, err := c.dial(uncaptured, address)
			if err == nil {
				conn.Close()
			}
			return fmt.Sprint(err != nil)
		})
	})
}
