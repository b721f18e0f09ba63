package ads_test

import (
	"net/netip"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

func TestClosedAndContestedAddresses(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		plain := web(barePort, false)
		ruled := func(name string, n int, e mesh.Endpoint, tls mesh.TLS) *mesh.Destination {
			d := service(name, n, port(80, mesh.HTTP, e))
			d.Rules = []mesh.Rule{{TLS: tls}}
			return d
		}
		headless := func(name string, e mesh.Endpoint, tls mesh.TLS) *mesh.Destination {
			d := ruled("", 0, e, tls)
			d.Name = name
			d.Headless = true
			d.Addresses = nil
			return d
		}
		unknownMode := mesh.ClosedTLS() // as an agent that does not know the mode sees it
		unknownMode.Mode = "OTHER"
		duplicate := ruled("", 1, plain, mesh.TLS{})
		duplicate.Name = "acme/duplicate"
		duplicate.Yields = []netip.AddrPort{netip.MustParseAddrPort("10.96.0.1:80")}
		local := plain
		local.Local = true
		put(w.table, webService(true), duplicate,
			ruled("closed", 2, plain, mesh.ClosedTLS()), ruled("older-agent", 3, web(httpPort, true), unknownMode),
			ruled("older-agent-plain", 4, plain, unknownMode),
			ruled("device", 5, plain, mesh.TLS{Mode: mesh.Simple, CAFile: "/dev/fd/1"}),
			headless("acme/cluster-ip", mesh.Endpoint{Address: "10.96.0.1", Port: 80}, mesh.TLS{}),
			headless("acme/local", local, mesh.ClosedTLS()))
		setPassthrough(w.table, true)
		w.startCaptured()
		c := w.client
		const direct = "http://" + webIP + ":9080/"
		for url, want := range map[string]string{
			"http://10.96.0.1/": "mtls client", "http://10.96.0.2/": "503", "http://10.96.0.3/": "503",
			"http://10.96.0.4/": "503", "http://10.96.0.5/": "503", direct: "plain",
		} {
			if got := c.get(captured, url); got != want {
				t.Errorf("%s: got %q, want %q", url, got, want)
			}
		}

		put(w.table, headless("shop/local", local, mesh.ClosedTLS()))
		c.expectGet(captured, direct, "503")
		put(w.table, headless("zoo/shared", plain, mesh.TLS{}))
		c.expectGet(captured, direct, "plain")
		w.table.Apply(nil, []string{"zoo/shared"})
		c.expectGet(captured, direct, "503")
		w.table.Apply(nil, []string{"shop/local"})
		c.expectGet(captured, direct, "plain")

		put(w.table, &mesh.Destination{
			Name: "acme/wide", Blocked: map[string][]netip.Addr{"east": {netip.MustParseAddr(webIP)}},
		})
		c.expectGet(captured, direct, "closed")
		c.expectGet(captured, "http://10.96.0.1/", "mtls client")
		w.table.Apply(nil, []string{"acme/wide"})
		c.expectGet(captured, direct, "plain")
		if n := c.metric("nacks_total"); n > 0 {
			t.Errorf("%v NACKs", n)
		}
	})
}
