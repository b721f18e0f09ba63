package ads_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func headlessService(ports ...mesh.Port) *mesh.Destination {
	d := service("set", 0, ports...)
	d.Headless = true
	d.Addresses = nil
	return d
}

// A gRPC client looks a name up again only when its connection ends.
func TestAnHTTP2ConnectionToAPodEndsWithThatPod(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.serveLate()
		putPod(w.table, &mesh.Pod{Identities: []string{id("web")}})
		put(w.table, headlessService(port(1, mesh.HTTP2, web(lateGRPCPort, true)), port(2, mesh.HTTP, web(httpPort, true))))
		w.startCaptured()
		c := w.client
		dial := func(port int) net.Conn { return pkitest.Must(c.dial(captured, at(webIP, port))) }
		if got := checkHealthOn(dial(lateGRPCPort)); got != "SERVING" {
			t.Errorf("gRPC: %s", got)
		}
		var open []net.Conn
		for _, port := range []int{lateGRPCPort, httpPort, otherHTTPPort} { // the last is undeclared
			if port != lateGRPCPort {
				if got := postOn(dial(port), "/", true); got != "mtls client" {
					t.Errorf("port %d, with a forged identity: %s", port, got)
				}
			}
			conn := dial(port)
			defer conn.Close()
			io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
			conn.SetDeadline(time.Now().Add(process.Timeout))
			pkitest.Must(conn.Read(make([]byte, 1))) // the server's settings
			open = append(open, conn)
		}
		c.stop() // it needs no agent
		w.web.envoy.Kill()
		for _, conn := range open {
			if _, err := io.Copy(io.Discard, conn); err != nil && !strings.Contains(err.Error(), "reset") {
				t.Errorf("the connection to %s: %v", conn.RemoteAddr(), err)
			}
		}
	})
}

func TestAPodWithItsOwnTLSGetsNoALPNOfTheMesh(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		config := w.serverTLS()
		config.NextProtos = []string{"http/1.1"} // Go refuses a client that offers only others
		server := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
			io.WriteString(out, "ok")
		})}
		go server.Serve(tls.NewListener(w.web.listenOn(lenientPort), config))
		defer server.Close()
		d := headlessService(port(1, mesh.HTTP, web(lenientPort, false)))
		d.Rules = []mesh.Rule{{Namespaces: []string{"shop"}, TLS: mesh.TLS{Mode: mesh.Simple, SkipVerify: true}}}
		put(w.table, d)
		w.startCaptured()
		if got := w.client.get(captured, "http://"+at(webIP, lenientPort)); got != "ok" {
			t.Errorf("got %q", got)
		}
	})
}

// requestOn makes a request on a connection that stays open.
func requestOn(conn net.Conn, path string) string {
	conn.SetDeadline(time.Now().Add(ioTimeout))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: web\r\n\r\n", path)
	return answerOn(conn)
}

func answerOn(conn net.Conn) string {
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "closed"
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	return string(body)
}

func TestAnHTTP1ConnectionNeverReachesTheNextOwnerOfItsAddress(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		arrived, release := make(chan struct{}), make(chan struct{})
		server := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/slow" {
				close(arrived)
				<-release
			}
			fmt.Fprint(out, "ok", r.Header["X-Chancery-Reset"])
		})}
		go server.Serve(w.web.listenOn(lenientPort))
		defer server.Close()
		const ok = "ok[]"
		setPassthrough(w.table, true)
		putPod(w.table, &mesh.Pod{Identities: []string{id("web")}})
		put(w.table, headlessService(port(1, mesh.HTTP, web(lenientPort, true))))
		w.startCaptured()
		c := w.client
		dial := func() net.Conn {
			conn := pkitest.Must(c.dial(captured, at(webIP, lenientPort)))
			t.Cleanup(func() { conn.Close() })
			return conn
		}
		idle, busy := dial(), dial()
		// after makes a change, waits until the proxy has it, and returns the answer on the old connection.
		after := func(change func()) string {
			updates := func() string { return c.admin("/stats?filter=cluster_manager.cluster_modified") }
			before := updates()
			change()
			c.expect("a changed cluster", "true", func() string { return fmt.Sprint(updates() != before) })
			c.expectGet(captured, "http://"+at(webIP, lenientPort), ok)
			return requestOn(idle, "/")
		}
		if got := requestOn(idle, "/"); got != ok {
			t.Fatalf("at first: %s", got)
		}
		if got := after(func() { w.table.Apply(nil, []string{"shop/set"}) }); got != ok {
			t.Errorf("after the pod has left its Service: %s", got)
		}
		aliased := &mesh.Pod{Identities: []string{id("alias"), id("web")}}
		if got := after(func() { putPod(w.table, aliased) }); got != ok {
			t.Errorf("after the pod has got an alias: %s", got)
		}

		io.WriteString(busy, "GET /slow HTTP/1.1\r\nHost: web\r\n\r\n")
		<-arrived
		if got := after(func() { putPod(w.table, nil) }); got != "closed" {
			t.Errorf("after a pod without a proxy has got the address: %s", got)
		}
		close(release)
		if got := answerOn(busy); got != ok {
			t.Errorf("a request from before: %s", got)
		}
		if got := after(func() { putPod(w.table, aliased) }); got != "closed" || requestOn(busy, "/") != "closed" {
			t.Errorf("after the next pod of the same account has got it: %s", got)
		}
	})
}
