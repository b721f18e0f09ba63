package ads_test

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// replicaPort is the port of the servers that serveReplica starts.
const replicaPort = 7000

// serveReplica gives the pod another address, with a server that answers with it, and accepts any upgrade.
func (p *pod) serveReplica(ip string, requests *atomic.Int32) (endpoint mesh.Endpoint, stop func()) {
	p.ip("addr add " + ip + "/32 dev eth0")
	server := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.URL.Path == "/drop":
			panic(http.ErrAbortHandler)
		case r.URL.Path == "/fail":
			out.WriteHeader(http.StatusServiceUnavailable)
		case r.Header.Get("Upgrade") != "":
			conn, _, _ := http.NewResponseController(out).Hijack()
			defer conn.Close()
			io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n")
			io.Copy(conn, conn)
		default:
			fmt.Fprint(out, ip, string(body))
		}
	})}
	p.t.Cleanup(func() { server.Close() })
	must(p.t, p.inside(func() error {
		l, err := net.Listen("tcp", fmt.Sprint(ip, ":", replicaPort))
		if err == nil {
			go server.Serve(l)
		}
		return err
	}))
	return mesh.Endpoint{Address: ip, Port: replicaPort, MTLS: true}, func() { server.Close() }
}

// post makes a request that the client never repeats, and returns what get does.
func (p *pod) post(url, body string) string {
	transport := p.transport(captured)
	defer transport.CloseIdleConnections()
	r, err := (&http.Client{Transport: transport, Timeout: ioTimeout}).Post(url, "", strings.NewReader(body))
	if err != nil {
		return "closed"
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return fmt.Sprint(r.StatusCode)
	}
	answer, _ := io.ReadAll(r.Body)
	return string(answer)
}

// ejected counts the endpoints that Envoy leaves out of the clusters of an address.
func (p *pod) ejected(address string) (n int) {
	for line := range strings.Lines(p.get(captured, "http://127.0.0.1:15000/clusters")) {
		if strings.Contains(line, address+"::") && strings.Contains(line, "failed_outlier_check") {
			n++
		}
	}
	return n
}

func TestDeadEndpointsAreAvoidedWithoutTheAgent(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		requests := new(atomic.Int32)
		alive, _ := w.web.serveReplica("192.0.2.11", requests)
		crashed, crash := w.web.serveReplica("192.0.2.12", requests)
		vanished, _ := w.web.serveReplica("192.0.2.13", requests)
		second, _ := w.web.serveReplica("192.0.2.14", requests)
		refusing := func(n int) mesh.Endpoint { // loopback is not captured
			return mesh.Endpoint{Address: fmt.Sprint("127.0.0.", 10+n), Port: exitedPort, MTLS: true}
		}
		each := func(endpoints ...mesh.Endpoint) []mesh.Port {
			plain := slices.Clone(endpoints) // the server's proxy would close HTTP that is announced as TCP
			for i := range plain {
				plain[i].MTLS = false
			}
			return []mesh.Port{
				port(80, mesh.HTTP, endpoints...), port(81, mesh.TCP, plain...), port(82, mesh.Unknown, endpoints...),
			}
		}
		sticky := service("sticky", 4, each(vanished)...)
		sticky.Sticky = true
		put(w.table, sticky, service("most", 1, each(refusing(1), refusing(2), refusing(3), alive)...),
			service("silent", 2, each(vanished, alive)...), service("crashed", 3, port(80, mesh.HTTP, crashed, alive)),
			service("fine", 5, port(80, mesh.HTTP, alive, second)),
			service("upgraded", 6, port(80, mesh.HTTP, refusing(1), alive)))
		w.startCaptured()
		var addresses []string
		for _, address := range strings.Fields("1:80 1:81 1:82 2:80 2:81 2:82 3:80 4:80 4:81") {
			addresses = append(addresses, "10.96.0."+address)
		}
		for _, address := range append(addresses, "10.96.0.5:80", "10.96.0.6:80") {
			pkitest.Must(c.dial(captured, address)).Close()
			c.expect("the cluster of "+address, "true", func() string { return fmt.Sprint(c.loaded(address) > 0) })
		}
		c.expect("the sticky service's endpoints", "2", func() string {
			page := c.get(captured, "http://127.0.0.1:15000/clusters")
			return fmt.Sprint(strings.Count(page, "10.96.0.4:80::"+vanished.Address+":7000::priority::0") +
				strings.Count(page, "10.96.0.4:81::"+vanished.Address+":7000::priority::0"))
		})
		sticky = service("sticky", 4, each(vanished, alive)...)
		sticky.Sticky = true
		put(w.table, sticky)
		c.expect("the sticky service's fallbacks", "2", func() string {
			page := c.get(captured, "http://127.0.0.1:15000/clusters")
			return fmt.Sprint(strings.Count(page, "::"+alive.Address+":7000::priority::1"))
		})
		c.expectGet(captured, "http://10.96.0.4:81/", vanished.Address)

		c.stop()
		crash()
		// The address stops responding, as after a pod's deletion. No earlier request has left a pooled connection to
		// it.
		c.ip("neigh replace " + vanished.Address + " lladdr 02:00:00:00:00:01 dev eth0")
		ejections := map[string]int{"10.96.0.1:80": 3, "10.96.0.1:81": 3, "10.96.0.2:80": 1, "10.96.0.2:81": 1}
		if !process.Full() { // each attempt at a silent endpoint takes seconds
			silent := func(a string) bool { return strings.Contains(a, ".2:") || strings.Contains(a, ".4:") }
			addresses = slices.DeleteFunc(addresses, silent)
			maps.DeleteFunc(ejections, func(a string, _ int) bool { return silent(a) })
		}
		var wg sync.WaitGroup
		for _, address := range addresses {
			wg.Go(func() {
				for i := range 8 {
					if got := c.post("http://"+address, "!"); got != alive.Address+"!" {
						t.Errorf("request %d to %s: %s", i, address, got)
					}
				}
			})
		}
		wg.Wait()
		for address, want := range ejections {
			c.expect("ejections of "+address, fmt.Sprint(want), func() string { return fmt.Sprint(c.ejected(address)) })
		}
		for range 3 {
			conn := pkitest.Must(c.dial(captured, "10.96.0.6:80"))
			got := converse(conn, offer("GET /", "x")+"1", "\r\n\r\n1", "2", "2")
			if !strings.HasSuffix(got, "\r\n\r\n12") {
				t.Errorf("an upgrade with early data: %q", got)
			}
		}

		// A request that reached the application is not retried, and application failures eject no endpoints.
		for path, want := range map[string]string{"/drop": "closed", "/fail": "503"} {
			requests.Store(0)
			for range 12 {
				if got := c.post("http://10.96.0.5"+path, ""); got != want {
					t.Errorf("%s: got %s, want %s", path, got, want)
				}
			}
			if n, ejected := requests.Load(), c.ejected("10.96.0.5:80"); n != 12 || ejected > 0 {
				t.Errorf("%s: 12 requests arrived %d times, and ejected %d endpoints", path, n, ejected)
			}
		}
	})
}

func TestAServiceRecoversAtOnceAfterAllEndpointsFailed(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		at := func(ip string) mesh.Endpoint { return mesh.Endpoint{Address: ip, Port: scriptedPort} }
		put(w.table, service("web", 1, port(80, mesh.TCP, at("127.0.0.2"), at("127.0.0.3"))))
		w.startCaptured()
		c.expect("both endpoints are ejected", "closed 2", func() string {
			return fmt.Sprint(c.get(captured, "http://10.96.0.1/"), " ", c.ejected("10.96.0.1:80"))
		})
		go new(scripted).serve(c.listen(scriptedPort))
		if got := c.get(captured, "http://10.96.0.1/"); !strings.HasPrefix(got, "GET /") {
			t.Errorf("the first request afterwards: %s", got)
		}
	})
}

func TestTheKubernetesAPIIsReachableInOutages(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		const viaService, direct = "https://10.96.0.1/", "https://" + webIP + ":9443/"
		api := service("", 1, port(443, mesh.TCP, web(bareTLSPort, false)))
		api.Name = "default/kubernetes"
		put(w.table, api, service("rare", 2, port(80, mesh.HTTP, web(httpPort, true))))
		restart := func() {
			c.stop()
			c.keepUnused = time.Second
			c.start(w.table)
		}
		restart()
		w.startCaptured()
		c.first("http://10.96.0.2/", "mtls client")
		c.expect("an unused service is dropped", "0", func() string { return fmt.Sprint(c.loaded("10.96.0.2:")) })
		c.expect("the API's endpoint", "1", func() string { return fmt.Sprint(c.loaded(webIP + ":9443")) })
		c.stop()
		c.first(viaService, `tls "" 0`)
		c.first(direct, "closed") // an unknown address, without passthrough

		setPassthrough(w.table, true)
		restart()
		c.expectGet(captured, direct, `tls "" 0`)
		closed := *api
		closed.Rules = []mesh.Rule{{Namespaces: []string{"shop"}, TLS: mesh.ClosedTLS()}}
		put(w.table, &closed)
		c.expectGet(captured, viaService, "closed")
		c.stop()
		c.first(viaService, "closed")
		c.first(direct, `tls "" 0`)
	})
}

// link is the two applications' ends of a connection.
type link struct {
	name           string
	client, server net.Conn
}

// openLinks starts the proxies, and opens a connection of each kind that leaves or enters a pod. The applications use
// no keepalive of their own.
func (w *podPair) openLinks(t *testing.T) func() []link {
	const tcpPort, upgradePort, hostsPort, plainPort = 7030, 7031, 7032, barePort + 1
	w.web.ip("route add local " + publicIP + " dev lo")
	put(w.table, service("web", 1, port(80, mesh.TCP, web(tcpPort, true)), port(81, mesh.HTTP, web(upgradePort, true)),
		port(82, mesh.Unknown, web(tcpPort, true))))
	putPod(w.table, &mesh.Pod{Identities: []string{id("web")}, Except: []uint16{plainPort}})
	put(w.table, originating(opened("api.test", hostsPort, mesh.HTTP), mesh.TLS{Mode: mesh.Simple}))
	setEgress(w.table, true)
	listeners := map[int]net.Listener{}
	for _, port := range []int{tcpPort, upgradePort, hostsPort, plainPort} {
		listeners[port] = w.web.listen(port)
	}
	w.web.ip("addr add 192.0.2.11/32 dev eth0")
	w.startCaptured()
	return func() (all []link) {
		for _, kind := range []struct {
			name, address string
			port          int
		}{
			{"TCP", "10.96.0.1:80", tcpPort}, {"upgrade", "10.96.0.1:81", upgradePort},
			{"detected", "10.96.0.1:82", tcpPort},
			{"pod over IPv6", "[fd00::2]:7030", tcpPort}, {"plaintext", webIP + ":9081", plainPort},
			{"private address", "192.0.2.11:7030", tcpPort}, {"public address", publicIP + ":7030", tcpPort},
			{"port with named hosts", publicIP + ":7032", hostsPort},
		} {
			l := link{name: kind.name, client: pkitest.Must(w.client.dial(captured, kind.address))}
			request := "\x00 is enough for the inspectors\n"
			response := "\n"
			if kind.port == upgradePort {
				request = offer("GET /", "x")
				response = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n"
			}
			io.WriteString(l.client, request)
			listeners[kind.port].(*net.TCPListener).SetDeadline(time.Now().Add(ioTimeout))
			l.server = pkitest.Must(listeners[kind.port].Accept())
			for _, conn := range []net.Conn{l.client, l.server} {
				conn.(*net.TCPConn).SetKeepAlive(false)
				t.Cleanup(func() { conn.Close() })
			}
			readLine(l.server)
			io.WriteString(l.server, response)
			readLine(l.client)
			all = append(all, l)
		}
		return all
	}
}

// The columns of the kernel's table of sockets.
const stateColumn, queuesColumn, timerColumn, uidColumn = 3, 4, 5, 7

// sockets returns the rows of that table for the proxy's sockets.
func (p *pod) sockets() (rows [][]string) {
	for _, table := range []string{"tcp", "tcp6"} {
		data := pkitest.Must(os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", p.envoy.PID(), table)))
		for line := range strings.Lines(string(data)) {
			if f := strings.Fields(line); f[uidColumn] == fmt.Sprint(capture.ProxyUID) {
				rows = append(rows, f)
			}
		}
	}
	return rows
}

// A proxy has two sockets for each link, of which one leads to its application.
func TestEverySocketIsProbed(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		links := w.openLinks(t)()
		for _, p := range []*pod{w.client, w.web} {
			p.expect("the proxy's sockets with a keepalive timer", fmt.Sprint(2*len(links)), func() string {
				probed := 0
				for _, f := range p.sockets() {
					const readyPort = ":3AAD"
					if f[stateColumn] == "01" && strings.HasPrefix(f[timerColumn], "02:") && !strings.HasSuffix(f[1], readyPort) {
						probed++
					}
				}
				return fmt.Sprint(probed)
			})
		}
	})
}

// cutLink makes each pod the other's dead peer, until the returned function is called.
func (w *podPair) cutLink() (mend func()) {
	neighbors := func(command, rest string) {
		for p, peers := range map[*pod][]string{w.client: {webIP, "fd00::2", "192.0.2.11"}, w.web: {clientIP, "fd00::1"}} {
			for _, ip := range peers {
				p.ip("neigh " + command + " " + ip + " dev eth0" + rest)
			}
		}
	}
	neighbors("replace", " lladdr 02:00:00:00:00:01")
	return func() { neighbors("del", "") }
}

// Unacknowledged data finds a dead peer within a minute. Without data, the proxy's probes find it within three.
func TestDeadPeersEndConnections(t *testing.T) {
	if !process.Full() {
		t.Skip("takes three minutes; set CHANCERY_FULL=1")
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		open := w.openLinks(t)
		// How long after the cut the applications write.
		writes := map[time.Duration][]link{time.Hour: open()}
		if capture.HasMaxRTO() { // otherwise it is up to the installer of the capture rules
			writes[0], writes[50*time.Second] = open(), open()
		}
		w.cutLink()
		cut := time.Now()
		var wg sync.WaitGroup
		for delay, links := range writes {
			for _, l := range links {
				for side, conn := range map[string]net.Conn{"client": l.client, "server": l.server} {
					conn.SetDeadline(cut.Add(min(delay+time.Minute, 3*time.Minute)))
					defer time.AfterFunc(delay, func() { io.WriteString(conn, "anyone?\n") }).Stop()
					wg.Go(func() {
						if _, err := io.Copy(io.Discard, conn); os.IsTimeout(err) {
							t.Errorf("%s, write after %v: the %s's connection is still open", l.name, delay, side)
						}
					})
				}
			}
		}
		wg.Wait()
		t.Logf("the last connection ended after %v", time.Since(cut).Round(time.Second))
	})
}

// The outage also lasts twice as long as the kernel remembers the redirect of a silent, half-closed connection.
func TestIdleAndHalfClosedConnectionsSurviveAnOutage(t *testing.T) {
	if !process.Full() {
		t.Skip("takes over two minutes; set CHANCERY_FULL=1")
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		open := w.openLinks(t)
		all := open()
		for _, l := range open() {
			all = append(all, link{l.name + ", closed by the client", l.halfClose(t), l.server})
		}
		for _, l := range open() {
			reversed := link{l.name, l.server, l.client}
			all = append(all, link{l.name + ", closed by the server", reversed.halfClose(t), l.client})
		}
		for _, p := range []*pod{w.client, w.web} {
			p.expect("sockets with unacknowledged data", "0", func() string {
				waiting := 0
				for _, f := range p.sockets() {
					if !strings.HasPrefix(f[queuesColumn], "00000000:") {
						waiting++
					}
				}
				return fmt.Sprint(waiting)
			})
		}
		mend := w.cutLink()
		time.Sleep(2 * time.Minute)
		mend()
		for _, l := range all {
			l.server.SetDeadline(time.Time{})
			io.WriteString(l.server, "late\n")
			if got := readLine(l.client); got != "late" {
				t.Errorf("%s: got %q", l.name, got)
			}
			l.client.Close()
			l.server.Close()
		}
		w.expectNoConnections()
	})
}

// halfClose ends what the client sends, waits until the server has seen that, and returns the client. An upgrade stays
// as it is, because Envoy's HTTP/1 knows no half-close.
func (l link) halfClose(t *testing.T) net.Conn {
	if l.name != "upgrade" {
		must(t, l.client.(*net.TCPConn).CloseWrite())
		if got := readLine(l.server); got != "closed" {
			t.Fatalf("after a half-close: %q", got)
		}
	}
	return l.client
}

// A peer that is alive keeps its connection, however long it is idle or does not read.
func TestSilentPeersKeepConnections(t *testing.T) {
	if !process.Full() {
		t.Skip("takes over a minute; set CHANCERY_FULL=1")
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		const silence = 75 * time.Second // longer than any of the timeouts, and than their sum
		open := w.openLinks(t)
		idle := open()
		uploads := open()
		downloads := open()
		var wg sync.WaitGroup
		check := func(name string, from, to net.Conn, fill bool) {
			wg.Go(func() {
				end := time.Now().Add(silence)
				sent := 0
				from.SetDeadline(end)
				for chunk := make([]byte, 64<<10); fill; {
					n, err := from.Write(chunk)
					sent += n
					fill = err == nil
				}
				time.Sleep(time.Until(end))
				from.SetDeadline(end.Add(ioTimeout))
				to.SetDeadline(end.Add(ioTimeout))
				go io.WriteString(from, "!")
				if n, err := io.CopyN(io.Discard, to, int64(sent+1)); err != nil {
					t.Errorf("%s: %d of %d bytes arrived: %v", name, n, sent+1, err)
				}
			})
		}
		for i, l := range idle {
			check(l.name+", idle", l.client, l.server, false)
			check(l.name+", upload", uploads[i].client, uploads[i].server, true)
			check(l.name+", download", downloads[i].server, downloads[i].client, true)
		}
		wg.Wait()
	})
}
