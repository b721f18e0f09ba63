package ads_test

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// sink counts what its clients have sent, by the whole text of each connection.
type sink struct {
	mu  sync.Mutex
	got map[string]int
}

func (p *pod) serveSink(ports ...int) *sink {
	s := &sink{got: map[string]int{}}
	for _, port := range ports {
		l := p.listenOn(port)
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go func() {
					defer c.Close()
					text, _ := io.ReadAll(c)
					s.mu.Lock()
					defer s.mu.Unlock()
					s.got[string(text)]++
				}()
			}
		}()
	}
	return s
}

// writeAndClose sends a text on a connection of its own, as `logger` does.
func (p *pod) writeAndClose(uid int, address, text string) {
	conn := pkitest.Must(p.dial(uid, address))
	pkitest.Must(io.WriteString(conn, text))
	conn.Close()
}

// expectDelivery sends each text several times, and waits until all have arrived.
func (s *sink) expectDelivery(from *pod, uid int, address string, texts ...string) {
	from.t.Helper()
	const times = 5
	s.mu.Lock()
	clear(s.got)
	s.mu.Unlock()
	for range times {
		for _, text := range texts {
			from.writeAndClose(uid, address, text)
		}
	}
	for _, text := range texts {
		from.expect(fmt.Sprintf("%.30q at %s", text, address), fmt.Sprint(times), func() string {
			s.mu.Lock()
			defer s.mu.Unlock()
			return fmt.Sprint(s.got[text])
		})
	}
}

// notHTTP has what other protocols send first. Some could still become a request when the connection ends.
var notHTTP = []string{
	"<13>a line\n", "ruok", "PING", "SET key value", "\x00", "CONNECT {\"verbose\":false}\r\nPING\r\n",
	"CONNECT\naccept-version:1.2\n\n\x00", "get key\r\n", strings.Repeat("A", 100<<10),
}

func TestAClientThatWritesAndClosesLosesNothing(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		s := w.web.serveSink(lenientPort)
		put(w.table, service("web", 1, port(2003, mesh.Unknown, web(lenientPort, true)),
			port(8080, mesh.Unknown, web(lenientPort, true))))
		putPod(w.table, &mesh.Pod{Identities: []string{id("web")}})
		w.startCaptured()
		for _, address := range []string{"10.96.0.1:2003", "10.96.0.1:8080", at(webIP, lenientPort)} {
			s.expectDelivery(w.client, captured, address, notHTTP...)
		}
		w.enforceAlone(allowOnly("client"), "-prechecked")
		s.expectDelivery(w.client, captured, "10.96.0.1:2003", notHTTP...)
	})
}

func TestAnExplicitListenerDetectsAndLosesNothing(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		s := w.web.serveSink(lenientPort)
		put(w.table, service("web", 1, port(80, mesh.Unknown, web(7080, true)), port(2003, mesh.Unknown, web(7081, true))))
		var server, client ads.Proxy
		for _, in := range []string{"7080=8080", "7081=7001"} {
			server.Inbound = append(server.Inbound, pkitest.Must(ads.ParseInbound(in)))
		}
		for _, out := range []string{"7000=shop/web:80", "7002=shop/web:80", "7003=shop/web:2003"} {
			client.Outbound = append(client.Outbound, pkitest.Must(ads.ParseOutbound(out)))
		}
		w.web.startEnvoy(server)
		w.client.startEnvoy(client)
		w.web.awaitReady()
		w.client.awaitReady()
		w.client.expectGet(captured, explicit, "mtls client")
		w.client.expectGet(captured, "http://127.0.0.1:7002/", "mtls client")
		s.expectDelivery(w.client, captured, "127.0.0.1:7003", notHTTP...)
	})
}

func TestAClientOfAnOutsideHostLosesNothing(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		s := w.web.serveSink(lenientPort)
		put(w.table, opened("logs.test", lenientPort, mesh.Unknown), opened("api.test", lenientPort, mesh.HTTP))
		w.startEgress(clientIP).Set("logs.test", secondIP, publicIP)
		for _, ip := range []string{secondIP, publicIP} {
			s.expectDelivery(w.client, captured, at(ip, lenientPort), notHTTP...)
		}
	})
}

func TestPlaintextIsInspectedOnlyWhereItMustBe(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		s := w.web.serveSink(lenientPort, declaredPort)
		put(w.table, service("web", 1, port(1, mesh.TCP, web(lenientPort, false)), port(2, mesh.TCP, web(declaredPort, false))))
		modes := policy.PeerModes{Mode: policy.Permissive, Ports: map[uint16]policy.Mode{lenientPort: policy.Disable}}
		w.web.enforce(modes)
		w.startCaptured()
		c := w.client
		s.expectDelivery(c, uncaptured, at(webIP, lenientPort), notHTTP...)
		c.expectGet(uncaptured, "http://"+webIP+":8080/", "plain")
		if page := w.web.String(); strings.Contains(page, "dropped") {
			t.Errorf("without a drop: %s", page)
		}

		// The running proxy keeps its inspectors, and so its connections, while nothing is dropped.
		replaced := func() string { return w.web.admin("/stats?filter=total_listeners_draining") }
		w.web.stop()
		w.web.start(w.table)
		w.web.enforce(policy.PeerModes{Mode: policy.Disable})
		w.web.expect("the end of mTLS", "false", func() string {
			dump := w.web.admin("/config_dump?resource=dynamic_listeners&mask=active_state.listener.filter_chain_matcher")
			return fmt.Sprint(strings.Contains(dump, "mtls-"))
		})
		if got := replaced(); !strings.HasSuffix(got, ": 0\n") {
			t.Errorf("after the agent's restart and a change of the mode: %s", got)
		}
		s.expectDelivery(c, uncaptured, at(webIP, lenientPort), notHTTP[0])

		w.web.expect("a report of the port", "true", func() string {
			c.writeAndClose(uncaptured, at(webIP, declaredPort), "PING") // the inspector waits for the rest of the line
			return fmt.Sprint(strings.Contains(w.web.String(), "port 7002, dropped connections: "))
		})
		w.web.envoy.WaitLog(t, process.Timeout, `"event":"`+ads.EventDropped+`"`)
		w.web.expect("a listener without inspectors for the port", "listener_manager.total_listeners_draining: 1\n", replaced)
		s.expectDelivery(c, uncaptured, at(webIP, declaredPort), notHTTP[:2]...)
	})
}
