package ads_test

import (
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

// serveFragile starts a server in which a request for /exit makes it exit, and one for /drop closes the connection.
func (p *pod) serveFragile(port int, hits *atomic.Int32) {
	l := p.listen(port)
	server := &http.Server{Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	var conns []net.Conn
	var mu sync.Mutex // guards conns
	server.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateNew {
			mu.Lock()
			conns = append(conns, c)
			mu.Unlock()
		}
	}
	server.Handler = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" {
			fmt.Fprint(out, "alive")
			return
		}
		hits.Add(1)
		if r.URL.Path == "/exit" {
			l.Close()
		}
		mu.Lock()
		for _, c := range conns {
			c.Close()
		}
		mu.Unlock()
	})
	p.t.Cleanup(func() { server.Close() })
	go server.Serve(l)
}

func TestADeliveredRequestGoesToNoFurtherPod(t *testing.T) {
	const replicas = 5
	withPodPair(t, func(t *testing.T, w *podPair) {
		type variant struct {
			proxied, http2 bool
			hits           [replicas]atomic.Int32
		}
		variants := []*variant{{}, {http2: true}, {proxied: true}, {proxied: true, http2: true}}
		var ports []mesh.Port
		for n, v := range variants {
			p := port(uint16(80+n), mesh.HTTP)
			for i := range replicas {
				at := w.web
				e := web(uint16(7100+10*n+i), true)
				if !v.proxied { // loopback is not captured
					at = w.client
					e.Address = "127.0.0.1"
					e.MTLS = false
				}
				at.serveFragile(int(e.Port), &v.hits[i])
				p.Endpoints = append(p.Endpoints, e)
			}
			ports = append(ports, p)
		}
		put(w.table, service("web", 1, ports...))
		w.startCaptured()
		for n, v := range variants {
			get := func(path string) string {
				transport := w.client.transport(captured)
				defer transport.CloseIdleConnections()
				if v.http2 {
					transport.Protocols = new(http.Protocols)
					transport.Protocols.SetUnencryptedHTTP2(true)
				}
				return fetch(transport, fmt.Sprint("http://10.96.0.1:", 80+n, path))
			}
			w.client.expect("the first request", "alive", func() string { return get("/") })
			// Only the server's proxy repeats a request, and only while its application listens.
			repeated := map[bool]int32{true: 2, false: 1}[v.proxied]
			for _, step := range []struct {
				path string
				want int32
			}{{"/drop", repeated}, {"/exit", 1}, {"/exit", 1}} {
				got := get(step.path)
				reached := []int32(nil)
				for i := range v.hits {
					if hits := v.hits[i].Swap(0); hits > 0 {
						reached = append(reached, hits)
					}
				}
				if len(reached) != 1 || reached[0] != step.want || (got != "closed" && got != "503") {
					t.Errorf("proxy %t, HTTP/2 %t, %s: got %s after these deliveries to each pod: %v",
						v.proxied, v.http2, step.path, got, reached)
				}
			}
			for range 2 * replicas { // a request that the exited ones did not get still moves on
				if got := get("/"); got != "alive" {
					t.Errorf("proxy %t, HTTP/2 %t: afterwards, got %s", v.proxied, v.http2, got)
				}
			}
		}
	})
}

// Until its readiness probe fails, a pod whose application has exited is still preferred, and its proxy still answers.
func TestARequestThatNoLocalApplicationTakesFailsOver(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		p := port(80, mesh.HTTP, web(exitedPort, true))
		p.Remote = []mesh.Endpoint{{Address: webIP, Port: httpPort, MTLS: true, Cluster: "west"}}
		put(w.table, service("web", 1, p))
		w.startCaptured()
		w.client.expectGet(uncaptured, fmt.Sprint("http://", webIP, ":", httpPort), "plain")
		for i := range 10 {
			if got := w.client.post("http://10.96.0.1/", "!"); got != "mtls client" {
				t.Errorf("request %d: %s", i, got)
			}
		}
	})
}
