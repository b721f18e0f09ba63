package ads_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	// publicIP is in no range that proxies always ask about. It exists only in the pod web.
	publicIP = "192.88.99.1"
	// mirrorPort is that of an application that returns a request's cluster header and body, and then closes.
	mirrorPort = 7010
)

func (p *pod) serveMirror() {
	var l net.Listener
	must(p.t, p.inside(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprint(":", mirrorPort))
		return err
	}))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Connection", "close")
		fmt.Fprint(w, r.Header.Values("X-Chancery-Cluster"), string(body))
	})}
	p.t.Cleanup(func() { server.Close() })
	go server.Serve(l)
}

// loaded returns the number of Envoy's clusters whose name contains a text.
func (p *pod) loaded(text string) (n int) {
	for line := range strings.Lines(p.get(captured, "http://127.0.0.1:15000/clusters")) {
		if name, _, ok := strings.Cut(line, "::added_via_api::"); ok && strings.Contains(name, text) {
			n++
		}
	}
	return n
}

// first makes a request that must give a result at the first attempt.
func (p *pod) first(url, want string) {
	p.t.Helper()
	if got := p.get(captured, url); got != want {
		p.t.Errorf("%s: got %q, want %q", url, got, want)
	}
}

func serviceAt(name, ip string, ports ...mesh.Port) *mesh.Destination {
	d := service(name, 0, ports...)
	d.Addresses["east"] = []netip.Addr{netip.MustParseAddr(ip)}
	return d
}

func TestDestinationsLoadOnDemand(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.serveMirror()
		w.web.ip("route add local 10.96.0.0/16 dev lo", "route add local "+publicIP+" dev lo")
		put(w.table, webService(true),
			service("mirror", 2, port(80, mesh.HTTP, web(mirrorPort, true)), port(81, mesh.Unknown, web(mirrorPort, true))))
		setPassthrough(w.table, true)
		w.startCaptured()
		c := w.client
		if n := c.loaded("10.96."); n != 0 {
			t.Errorf("%d clusters before the first connection", n)
		}
		secrets := func() int {
			const page = "http://127.0.0.1:15000/config_dump?resource=dynamic_active_secrets"
			return strings.Count(c.get(captured, page), "version_info")
		}
		subscribed := secrets()
		c.first("http://10.96.0.1/", "mtls client")

		// The body arrives while the request waits, and the header names a cluster that exists.
		body := strings.Repeat("x", 3<<20)
		for _, url := range []string{"http://10.96.0.2/", "http://10.96.0.2:81/"} {
			r := pkitest.Must(http.NewRequest(http.MethodPost, url, strings.NewReader(body)))
			r.Header["X-Chancery-Cluster"] = []string{"inner|10.96.0.1:80", "passthrough"}
			r.Close = true
			answer, err := c.transport(captured).RoundTrip(r)
			must(t, err)
			if got, err := io.ReadAll(answer.Body); err != nil || string(got) != "[]"+body {
				t.Errorf("%s: %s with %d bytes, %.40q: %v", url, answer.Status, len(got), got, err)
			}
			answer.Body.Close()
		}
		c.envoy.WaitLog(t, process.Timeout, `"destination":"shop/mirror:80"`)
		// Rotation waits for the ACKs of these subscriptions, so they must be those of the new clusters too.
		if n := secrets(); n != subscribed || n == 0 {
			t.Errorf("%d secrets, and %d before the first connection", n, subscribed)
		}

		for _, ip := range []string{"10.96.0.3", publicIP} {
			url := "http://" + ip + ":9080/"
			c.first(url, "plain")
			if ip == publicIP && c.loaded(ip) > 0 {
				t.Error("the proxy asked about an address on the internet")
			}
			put(w.table, serviceAt("late", ip, port(barePort, mesh.HTTP, web(httpPort, true))))
			c.expectGet(captured, url, "mtls client")
			w.table.Apply(nil, []string{"shop/late"})
			c.expectGet(captured, url, "plain")
		}

		// Envoy would keep passing the address through, or wait for a cluster that it has rejected.
		c.first("http://10.96.0.4:9080/", "plain")
		bad := service("bad", 4, port(barePort, mesh.TCP, web(barePort, false)), port(80, mesh.HTTP, web(barePort, false)))
		bad.Rules = []mesh.Rule{{TLS: mesh.TLS{Mode: mesh.Simple, CAFile: "/missing.pem"}}}
		put(w.table, bad)
		c.expectGet(captured, "http://10.96.0.4:9080/", "closed")
		c.first("http://10.96.0.4/", "503")
		if !strings.Contains(c.String(), "/missing.pem") {
			t.Errorf("/proxies: %s", c.Server)
		}

		addresses := map[bool]int{false: 640, true: 5120}[process.Full()]
		var wg sync.WaitGroup
		for i := range 16 {
			wg.Go(func() {
				for n := i; n < addresses; n += 16 {
					c.first(fmt.Sprintf("http://10.96.%d.%d:9080/", 1+n/250, 1+n%250), "plain")
				}
			})
		}
		wg.Wait()
		c.expect("at most 256 unknown addresses", "true", func() string { return fmt.Sprint(c.loaded(":9080") <= 257) })
		c.first("http://10.96.1.1:9080/", "plain")
		if c.loaded("10.96.0.1:80") == 0 {
			t.Error("unknown addresses have displaced a service")
		}
	})
}

func TestUnknownDestinationsWaitAndUnusedOnesAreDropped(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		w.web.ip("route add local 10.96.0.0/16 dev lo") // plaintext would get an answer
		meshed := func(name string, n int) *mesh.Destination {
			return service(name, n, port(barePort, mesh.HTTP, web(httpPort, true)))
		}
		put(w.table, webService(true), meshed("known", 2), meshed("rare", 3), meshed("never", 5))
		setPassthrough(w.table, true)
		w.startCaptured()
		c.first("http://10.96.0.2:9080/", "mtls client")

		c.stop()
		c.first("http://10.96.0.2:9080/", "mtls client")
		if process.Full() {
			c.first("http://10.96.0.5:9080/", "closed") // after the whole timeout
		}
		waiting := pkitest.Must(c.dial(captured, "10.96.0.4:9080"))
		io.WriteString(waiting, "GET / HTTP/1.0\r\n\r\n")
		restarted := new(mesh.Table)
		c.keepUnused = time.Second
		c.start(restarted)
		c.expect("an agent without data", "true", func() string { return fmt.Sprint(c.metric("proxies_waiting") == 1) })
		restarted.Apply(map[string]*mesh.Resource{
			mesh.SettingsKey: {Settings: &mesh.Settings{Passthrough: true}}, "shop/web": {Destination: webService(true)},
			"shop/rare": {Destination: meshed("rare", 3)}, "shop/new": {Destination: meshed("new", 4)},
		}, nil)
		if got := exchange(waiting, 0); !strings.HasSuffix(got, "mtls client") {
			t.Errorf("the connection that waited for the agent: %q", got)
		}
		c.expectGet(captured, "http://10.96.0.2:9080/", "plain") // deleted in the meantime

		// Only connections made after this update are reported often enough for such a short time.
		c.expect("the shorter interval", "true", func() string {
			const page = "http://127.0.0.1:15000/config_dump?resource=dynamic_listeners&mask=active_state"
			return fmt.Sprint(strings.Contains(c.get(captured, page), `"access_log_flush_interval": "0.250s"`))
		})
		tcp := pkitest.Must(c.dial(captured, "10.96.0.1:3306"))
		defer tcp.Close()
		readLine(tcp)
		kept := pkitest.Must(c.dial(captured, "10.96.0.1:80"))
		for range 2 { // Envoy 1.40 does not ask a second time
			c.first("http://10.96.0.3:9080/", "mtls client")
			c.expect("the clusters of an unused service", "0", func() string { return fmt.Sprint(c.loaded("10.96.0.3:")) })
		}
		c.first("http://10.96.0.3:9080/", "mtls client")
		c.expect("the clusters of an idle connection", "2", func() string { return fmt.Sprint(c.loaded("10.96.0.1:80")) })
		fmt.Fprintln(tcp, "still open")
		if got := readLine(tcp); got != "still open" {
			t.Errorf("the TCP connection: %s", got)
		}
		if got := exchange(kept, 0, "GET / HTTP/1.0\r\n\r\n"); !strings.HasSuffix(got, "mtls client") {
			t.Errorf("the HTTP connection: %q", got)
		}
	})
}
