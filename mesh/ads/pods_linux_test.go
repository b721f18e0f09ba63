package ads_test

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// putPod sets or, with nil, removes the pod at both addresses of web.
func putPod(table *mesh.Table, pod *mesh.Pod) {
	for _, ip := range []string{webIP, "fd00::2"} {
		key := mesh.PodAddress{Cluster: "east", IP: netip.MustParseAddr(ip)}.Key()
		if pod == nil {
			table.Apply(nil, []string{key})
		} else {
			table.Apply(map[string]*mesh.Resource{key: {Pod: pod}}, nil)
		}
	}
}

func TestPodIPsGetMTLSWithThePodsIdentity(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		as := func(account string) *mesh.Pod {
			return &mesh.Pod{Identities: []string{id(account)}, Except: []uint16{barePort}, TCP: []uint16{greeterPort}}
		}
		setPassthrough(w.table, true)
		w.startCaptured()
		c := w.client
		const direct, listed = "http://" + webIP + ":8080/", "http://" + webIP + ":8081/"
		c.expectGet(captured, direct, "plain")

		putPod(w.table, as("web")) // after the proxy has loaded the address as unknown
		c.expectGet(captured, direct, "mtls client")
		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		c.expectGet(uncaptured, direct, "closed")
		for url, want := range map[string]string{
			direct: "mtls client", "http://[fd00::2]:8081/": "mtls client", "https://" + webIP + ":8443/": `tls "" 0`,
			"http://" + webIP + ":9080/": "plain", "http://" + webIP + ":15021/healthz/ready": "",
		} {
			if got := c.get(captured, url); got != want {
				t.Errorf("%s: got %q, want %q", url, got, want)
			}
		}
		c.expectGreeting(captured, webIP+":3306", "hello")

		// A headless Service may be served by both accounts, but this endpoint only by its pod.
		headless := service("set", 0, port(80, mesh.HTTP, web(otherHTTPPort, true)))
		headless.Headless = true
		headless.Addresses = nil
		headless.Identities = []string{id("other"), id("web")}
		put(w.table, headless)
		c.expectGet(captured, listed, "mtls client")
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive})
		c.expectGet(uncaptured, direct, "plain")
		putPod(w.table, as("other"))
		c.expectGet(captured, direct, "503")
		c.expectGet(captured, listed, "503")
		c.expectGreeting(captured, webIP+":3306", "closed")

		putPod(w.table, as("web"))
		c.expectGet(captured, direct, "mtls client")
		putPod(w.table, nil) // a pod without a proxy has got the address
		c.expectGet(captured, direct, "plain")
		if n := c.metric("nacks_total"); n > 0 {
			t.Errorf("%v NACKs", n)
		}
	})
}

func TestServicesBehaveAsWithKubeProxy(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		// The pod web stands for several endpoints, and answers with the address that it was reached at.
		const a, b, v6 = "192.0.2.11", "192.0.2.12", "fd00::2"
		var many []mesh.Endpoint
		at := func(ip string) mesh.Endpoint { return mesh.Endpoint{Address: ip, Port: 7000, MTLS: true} }
		var commands []string
		for i := 11; i < 43; i++ {
			many = append(many, at(fmt.Sprint("192.0.2.", i)))
			commands = append(commands, fmt.Sprintf("addr add 192.0.2.%d/24 dev eth0", i))
		}
		w.web.ip(commands...)
		w.client.ip("route add ::/0 via " + v6)
		server := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
			fmt.Fprint(out, r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP)
		})}
		t.Cleanup(func() { server.Close() })
		must(t, w.web.inside(func() error {
			l, err := net.Listen("tcp", "[::]:7000")
			if err == nil {
				go server.Serve(l)
			}
			return err
		}))
		w.table.Apply(map[string]*mesh.Resource{mesh.NodeKey: {Node: "here"}}, nil)
		w.startCaptured()
		c := w.client

		const url = "http://10.96.0.1/"
		set := func(edit func(*mesh.Destination), endpoints ...mesh.Endpoint) {
			d := service("web", 1, port(80, mesh.HTTP, endpoints...))
			edit(d)
			put(w.table, d)
		}
		answers := func(url string) (all []string) {
			kept := c.transport(captured)
			defer kept.CloseIdleConnections()
			for range 6 {
				all = append(all, fetch(kept, url), c.get(captured, url))
			}
			slices.Sort(all)
			return slices.Compact(all)
		}
		expect := func(what, url string, want ...string) {
			t.Helper()
			c.expect(what, fmt.Sprint(want), func() string { return fmt.Sprint(answers(url)) })
		}
		plain := func(*mesh.Destination) {}
		draining := at(a)
		unready := at(b)
		draining.NotReady = true
		draining.Draining = true
		unready.NotReady = true

		set(plain, at(a), at(b))
		expect("both endpoints are used", url, a, b)
		set(plain, draining, at(b))
		expect("a ready endpoint comes first", url, b)
		set(plain, draining, unready)
		expect("a terminating endpoint serves while none is ready", url, a)

		on := func(node string, e mesh.Endpoint) mesh.Endpoint { e.Node = node; return e }
		local := func(d *mesh.Destination) { d.NodeLocal = true }
		set(local, on("there", at(a)), on("here", at(b)))
		expect("only the node's endpoint is used", url, b)
		set(local, on("here", draining), on("there", at(b)))
		expect("the node's terminating endpoint comes before another node's", url, a)
		set(local, on("there", draining), on("there", at(b)))
		expect("without an endpoint on the node, requests fail", url, "503")

		dual := func(d *mesh.Destination) {
			d.Addresses["east"] = append(d.Addresses["east"], netip.MustParseAddr("fd00:96::1"))
		}
		set(dual, at(a), at(v6))
		expect("IPv4 stays IPv4", url, a)
		expect("IPv6 stays IPv6", "http://[fd00:96::1]/", v6)
		set(dual, unready, at(v6))
		expect("a family without endpoints fails", url, "503")
		set(dual, draining, at(v6))
		expect("each family has its own terminating endpoints", url, a)

		sticky := func(d *mesh.Destination) { d.Sticky = true }
		set(sticky, at(b))
		expect("the first endpoint is chosen", url, b)
		// A second port shows when the proxy has the new version.
		withMarker := func(d *mesh.Destination) {
			d.Sticky = true
			d.Ports = append(d.Ports, port(81, mesh.HTTP, at(a)))
		}
		set(withMarker, many...)
		c.expectGet(captured, "http://10.96.0.1:81/", a)
		if got := answers(url); !slices.Equal(got, []string{b}) {
			t.Errorf("after endpoints were added, %v answer; want %s", got, b)
		}
		set(sticky, slices.Delete(slices.Clone(many), 1, 2)...)
		c.expect("one other endpoint takes over", "true", func() string {
			got := answers(url)
			return fmt.Sprint(len(got) == 1 && got[0] != b && net.ParseIP(got[0]) != nil)
		})
	})
}
