package ads_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/replay"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func web(port uint16, mtls bool) mesh.Endpoint {
	return mesh.Endpoint{Address: webIP, Port: port, MTLS: mtls}
}

// webService is at 10.96.0.1. Ports 81 and 3307 have no declared protocol.
func webService(mtls bool) *mesh.Destination {
	return service("web", 1,
		port(80, mesh.HTTP, web(httpPort, mtls)), port(81, mesh.Unknown, web(otherHTTPPort, mtls)),
		port(3306, mesh.TCP, web(greeterPort, mtls)), port(3307, mesh.Unknown, web(greeterPort, mtls)),
		port(443, mesh.Unknown, web(tlsPort, mtls)))
}

func (p *pod) expectGet(uid int, url, want string) {
	p.t.Helper()
	p.expect(url, want, func() string { return p.get(uid, url) })
}

func (p *pod) expectGreeting(uid int, address, want string) {
	p.t.Helper()
	p.expect(address, want, func() string { return p.greeting(uid, address) })
}

// withPodPair runs a test in two new pods, beside other tests.
func withPodPair(t *testing.T, test func(t *testing.T, w *podPair)) {
	t.Parallel()
	test(t, newPodPair(t))
}

// load repeats a call until the returned function is called, which fails the test if any result was not a good one.
func load(t *testing.T, call func() string, good ...string) (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	results := map[string]int{}
	wg.Go(func() {
		for done := false; !done; done = stopped.Load() {
			results[call()]++
		}
	})
	t.Cleanup(func() { stopped.Store(true); wg.Wait() })
	return func() {
		t.Helper()
		stopped.Store(true)
		wg.Wait()
		for got := range results {
			if !slices.Contains(good, got) {
				t.Errorf("results under load: %v; want only %q", results, good)
			}
		}
	}
}

func TestModesSwitchWithoutLoss(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, webService(true))
		w.startCaptured()
		c := w.client
		const declared, detected, direct = "http://10.96.0.1/", "http://10.96.0.1:81/", "http://" + webIP + ":8080/"
		c.expectGet(captured, declared, "mtls client")
		c.expectGet(captured, detected, "mtls client")
		c.expectGet(uncaptured, direct, "plain")
		c.expectGet(uncaptured, "https://"+webIP+":8443/", `tls "" 0`)
		c.expectGet(captured, "https://10.96.0.1/", `tls "" 0`)
		c.expectGreeting(uncaptured, webIP+":3306", "hello")
		c.expectGreeting(captured, "10.96.0.1:3307", "hello")
		open := pkitest.Must(c.dial(captured, "10.96.0.1:3306"))
		defer open.Close()
		readLine(open)

		kept := c.transport(captured)
		defer kept.CloseIdleConnections()
		stops := []func(){
			load(t, func() string { return fetch(kept, declared) }, "mtls client", "plain"),
			load(t, func() string { return c.get(captured, detected) }, "mtls client", "plain"),
			load(t, func() string { // a new connection between the proxies each time
				conn, err := c.dial(captured, "10.96.0.1:3306")
				if err != nil {
					return err.Error()
				}
				defer conn.Close()
				fmt.Fprintln(conn, "ping")
				return readLine(conn)
			}, "hello"),
		}
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive, Ports: map[uint16]policy.Mode{httpPort: policy.Strict}})
		c.expectGet(uncaptured, direct, "closed")
		c.expectGet(uncaptured, "http://"+webIP+":8081/", "plain")

		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		c.expectGet(uncaptured, "http://"+webIP+":8081/", "closed")
		c.expectGet(uncaptured, "https://"+webIP+":8443/", "closed")

		// A client waits only clientDelay for the server, and a busy machine can take longer to update a listener. So
		// the server accepts each new transport before the client learns of it.
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive})
		c.expectGet(uncaptured, direct, "plain")
		put(w.table, webService(false))
		w.web.enforce(policy.PeerModes{Mode: policy.Disable})
		c.expectGet(uncaptured, direct, "plain")
		c.expectGet(captured, declared, "plain")
		forced := service("forced", 2, port(80, mesh.HTTP, web(httpPort, false)))
		forced.Ports[0].TLS.Mode = mesh.MeshMutual
		put(w.table, forced)
		c.expect("the end of mTLS", "503", func() string {
			// New names make a new cluster, and so a new connection.
			again := *forced
			again.Identities = []string{id("web"), id(fmt.Sprint(c.metric("pushes_total")))}
			defer put(w.table, &again)
			return c.get(captured, "http://10.96.0.2/")
		})

		w.web.enforce(policy.PeerModes{Mode: policy.Permissive})
		c.expectGet(captured, "http://10.96.0.2/", "mtls client")
		put(w.table, webService(true))
		c.expectGet(captured, declared, "mtls client")
		for _, stop := range stops {
			stop()
		}
		fmt.Fprintln(open, "still open")
		if got := readLine(open); got != "still open" {
			t.Errorf("the connection from before the switches: %s", got)
		}
		if n := c.metric("nacks_total") + w.web.metric("nacks_total"); n > 0 {
			t.Errorf("%v NACKs", n)
		}
	})
}

func TestOutbound(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		write := func(name, content string) string {
			must(t, os.WriteFile(filepath.Join(c.dir, name), []byte(content), 0o644))
			return filepath.Join(c.dir, name)
		}
		ca := write("ca.pem", pkitest.PEM(w.ca))
		cert := write("cert.pem", pkitest.PEM(&pkitest.CA{Cert: c.identity.Chain[0]}))
		key := write("key.pem", pkitest.KeyPEM(c.identity.Key))
		external := web(bareTLSPort, false)
		cases := []struct {
			name     string
			endpoint mesh.Endpoint
			tls      mesh.TLS
			names    []string
			want     string
		}{
			{"auto", web(httpPort, true), mesh.TLS{}, []string{id("web")}, "mtls client"},
			{"ipv6", mesh.Endpoint{Address: "fd00::2", Port: httpPort, MTLS: true}, mesh.TLS{},
				[]string{id("web")}, "mtls client"},
			{"no-proxy", web(barePort, false), mesh.TLS{}, nil, "plain"},
			{"wrong-identity", web(httpPort, true), mesh.TLS{}, []string{id("other")}, "503"},
			{"no-identity", web(httpPort, true), mesh.TLS{}, nil, "503"},
			{"not-ready", mesh.Endpoint{Address: webIP, Port: barePort, NotReady: true}, mesh.TLS{}, nil, "503"},
			{"other-cluster", mesh.Endpoint{Address: webIP, Port: barePort, Cluster: "west"}, mesh.TLS{}, nil, "503"},
			{"disable", web(httpPort, true), mesh.TLS{Mode: mesh.Disable}, nil, "plain"},
			{"mesh", web(httpPort, false), mesh.TLS{Mode: mesh.MeshMutual, SANs: []string{id("web")}}, nil,
				"mtls client"},
			{"own", external, mesh.TLS{Mode: mesh.Simple, CAFile: ca}, nil, `tls "own.example" 0`},
			{"wrong-name", external, mesh.TLS{Mode: mesh.Simple, CAFile: ca}, nil, "503"},
			{"skip", external, mesh.TLS{Mode: mesh.Simple, SkipVerify: true}, nil, `tls "skip.example" 0`},
			{"mutual", external, mesh.TLS{Mode: mesh.Mutual, CAFile: ca, CertFile: cert, KeyFile: key, SNI: "x",
				SANs: []string{"own.example"}}, nil, `tls "x" 1`},
		}
		for i, x := range cases {
			d := service(x.name, 10+i, port(80, mesh.HTTP, x.endpoint))
			d.Identities = x.names
			d.Rules = []mesh.Rule{{Namespaces: []string{"shop"}, TLS: x.tls}}
			put(w.table, d)
		}
		headless := service("headless", 0, port(81, mesh.Unknown, web(otherHTTPPort, true)))
		headless.Headless = true
		headless.Addresses = nil
		headless.Ports[0].Endpoints[0].NotReady = true
		twin := *headless
		twin.Name = "shop/twin"
		put(w.table, headless, &twin, webService(true), service("empty", 3, port(80, mesh.HTTP), port(90, mesh.TCP)),
			service("dns", 4, port(80, mesh.HTTP, mesh.Endpoint{Address: "localhost", Port: httpPort})))
		w.web.ip("route add default via " + clientIP)
		w.startCaptured()
		for i, x := range cases { // the first request must succeed
			if got := c.get(captured, fmt.Sprint("http://10.96.0.", 10+i)); got != x.want {
				t.Errorf("%s: got %q, want %q", x.name, got, x.want)
			}
		}
		w.web.expectGet(captured, "http://10.96.0.4/", "plain")
		w.web.expectGet(captured, "http://10.96.0.1/", "mtls web")
		h2 := c.transport(captured)
		defer h2.CloseIdleConnections()
		h2.Protocols = new(http.Protocols)
		h2.Protocols.SetUnencryptedHTTP2(true)
		c.expect("HTTP/2", "HTTP/2.0", func() string { return fetch(h2, "http://10.96.0.1:81/version") })

		c.expectGet(captured, "http://"+webIP+":8081/", "mtls client")
		w.table.Apply(nil, []string{headless.Name}) // its twin takes the address over
		c.expectGet(captured, "http://"+webIP+":9080/", "closed")
		setPassthrough(w.table, true)
		c.expectGet(captured, "http://"+webIP+":9080/", "plain")
		c.expectGet(captured, "http://"+webIP+":8081/", "mtls client")
		c.expectGet(captured, "http://10.96.0.3/", "503")
		c.expectGet(captured, "http://10.96.0.3:90/", "closed")
		if n := c.metric("nacks_total"); n > 0 {
			t.Errorf("%v NACKs", n)
		}
	})
}

// startExplicit starts both proxies without capture. The client's port 7000 leads to shop/web:80.
func (w *podPair) startExplicit() {
	w.web.startEnvoy(ads.Proxy{Inbound: []ads.Inbound{pkitest.Must(ads.ParseInbound("7080=8080"))}})
	w.client.startEnvoy(ads.Proxy{
		Inbound:  []ads.Inbound{pkitest.Must(ads.ParseInbound("7080=8080"))},
		Outbound: []ads.Outbound{pkitest.Must(ads.ParseOutbound("7000=shop/web:80"))},
	})
	w.client.awaitReady()
	w.web.awaitReady()
}

const explicit = "http://127.0.0.1:7000/"

func TestNewIdentityLosesNoRequest(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		// The service moves between the two pods, each time with its only identity. The client's has no application.
		at := func(ip, account string) *mesh.Destination {
			d := service("web", 1, port(80, mesh.HTTP, mesh.Endpoint{Address: ip, Port: 7080, MTLS: true}))
			d.Identities = []string{id(account)}
			return d
		}
		put(w.table, at(clientIP, "client"))
		w.startExplicit()
		c := w.client
		c.enforce(policy.PeerModes{Mode: policy.Strict}, allowOnly("nobody"))
		c.expectGet(captured, explicit, "403") // "closed" until the proxy has the policy
		put(w.table, at(webIP, "web"))
		c.expectGet(captured, explicit, "mtls client")
		stop := load(t, func() string { return c.get(captured, explicit) }, "mtls client", "403")
		for range 10 {
			put(w.table, at(clientIP, "client"))
			c.expectGet(captured, explicit, "403")
			put(w.table, at(webIP, "web"))
			put(w.table, at(clientIP, "client"))
			put(w.table, at(webIP, "web"))
			c.expectGet(captured, explicit, "mtls client")
		}
		stop()
	})
}

func allowOnly(account string) func(*policy.Set) {
	return func(s *policy.Set) {
		who := policy.Match{
			Field:  policy.FieldPrincipal,
			Values: []policy.Value{{Type: policy.Exact, Text: "td/ns/shop/sa/" + account}},
		}
		s.Authorizations = []*policy.Authorization{{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "only"}, Action: policy.Allow,
			Target: policy.Target{Namespace: "shop"}, Rules: []policy.Rule{{From: []policy.Clause{{who}}}},
		}}
	}
}

func TestLastGoodConfigurationStays(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		good := service("web", 1, port(80, mesh.HTTP, web(7080, true)))
		put(w.table, good)
		w.startExplicit()
		c := w.client
		stop := load(t, func() string { return c.get(captured, explicit) }, "mtls client")
		says := func(text string) {
			t.Helper()
			c.expect(text, "true", func() string { return fmt.Sprint(strings.Contains(c.String(), text)) })
		}

		bad := service("web", 1, port(80, mesh.HTTP, web(bareTLSPort, false)))
		bad.Ports[0].TLS = mesh.TLS{Mode: mesh.Simple, CAFile: "/missing.pem"}
		put(w.table, bad)
		says("/missing.pem")
		if c.metric("nacks_total") != 1 || c.metric("proxies_rejecting") != 1 {
			t.Errorf("NACKs %v, rejecting proxies %v", c.metric("nacks_total"), c.metric("proxies_rejecting"))
		}
		put(w.table, good)
		says("shop/client: synced")

		c.stop()
		restarted := new(mesh.Table)
		c.start(restarted)
		says("waiting for the mesh's services")
		c.awaitReady()
		if n := c.metric("pushes_total"); n != 0 {
			t.Errorf("%v responses without data", n)
		}
		stop()
		setPassthrough(restarted, true) // the service was deleted in the meantime
		c.expectGet(captured, explicit, "closed")
	})
}

func TestPoliciesAndAccessLogs(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, webService(true))
		w.startCaptured()
		c := w.client
		permissive := policy.PeerModes{Mode: policy.Permissive}
		c.expectGet(captured, "http://10.96.0.1/?token=secret", "mtls client")
		c.expectGet(uncaptured, "http://"+webIP+":8080/", "plain")
		open := pkitest.Must(c.dial(uncaptured, webIP+":3306"))
		defer open.Close()
		w.web.expect("the plaintext clients", "192.0.2.1 3306, 192.0.2.1 8080, ", func() (found string) {
			var logs ads.PlaintextScanner
			logs.Read(strings.NewReader(w.web.envoy.Log()))
			r, err := logs.Report()
			if err != nil {
				return err.Error()
			}
			for _, s := range r.Senders {
				found += fmt.Sprintf("%s %d, ", s.Client, s.Port)
			}
			return found
		})

		w.web.enforce(permissive, allowOnly("other"))
		c.expectGet(captured, "http://10.96.0.1/", "403")
		c.expectGet(captured, "https://10.96.0.1/", "closed")
		// Linkerd's policies admit 127.0.0.1, so the proxy must show them the client's own address.
		w.web.enforce(permissive, func(s *policy.Set) {
			s.Ports = []policy.PortPolicy{{Ref: policy.Default("deny")}, {
				Port: httpPort, Ref: policy.Ref{Kind: "Server", Namespace: "shop", Name: "web"},
				Grants: []*policy.Grant{{
					Ref:     policy.Ref{Kind: "ServerAuthorization", Namespace: "shop", Name: "web"},
					Clients: policy.ClientsListed, IDs: []string{id("client")},
				}},
			}}
		})
		c.expectGet(captured, "http://10.96.0.1/", "mtls client")
		c.expectGet(captured, "http://10.96.0.1:81/", "403")
		c.expectGet(uncaptured, "http://"+webIP+":8080/", "403")

		w.web.envoy.WaitFor(t, process.Timeout, "a denial that simulate reads", func() error {
			for line := range strings.Lines(w.web.envoy.Log()) {
				r, err := replay.Parse([]byte(line))
				if err == nil && r.Then == replay.Refused && r.Workload == "shop/web" && r.Port == httpPort &&
					r.Peer.String() == id("client") && r.Source == netip.MustParseAddr(clientIP) && r.Path == "/" &&
					strings.Contains(line, id("web")) {
					return nil
				}
			}
			return errors.New("not logged")
		})
		c.envoy.WaitLog(t, process.Timeout, `"server_principal":"`+id("web"))
		c.envoy.WaitLog(t, process.Timeout, `"client_principal":"`+id("client"))
		for line := range strings.Lines(c.envoy.Log()) {
			if _, err := replay.Parse([]byte(line)); err == nil {
				t.Errorf("simulate would replay an outbound entry: %s", line)
			}
		}
		if strings.Contains(w.web.envoy.Log(), "token=secret") {
			t.Error("the log has a query")
		}
	})
}
