package ads_test

import (
	"context"
	"net"
	"net/netip"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

// Captured connections reach an external service by its name, whatever address the application resolved.
func TestExternalServicesByName(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		external := func(name, account string) *mesh.Destination {
			access := []mesh.AccessRule{{Clients: []mesh.Selector{{ServiceAccount: account}}}}
			return &mesh.Destination{
				Name: "kuma.host/" + name, Hosts: []string{name},
				Ports: []mesh.Port{port(barePort, mesh.HTTP), port(bareTLSPort, mesh.TCP)},
				External: &mesh.External{ByAddress: true, Backends: []mesh.Backend{
					{Name: "a", Address: webIP, Port: barePort, TLS: mesh.TLS{Mode: mesh.Disable}, Access: access},
					{Name: "b", Address: webIP, Port: bareTLSPort, TLS: mesh.TLS{Mode: mesh.Disable}, Access: access},
				}},
			}
		}
		virtual := external("virtual.example", "client")
		virtual.Addresses = map[string][]netip.Addr{"": {netip.MustParseAddr("240.1.2.3")}}
		put(w.table, external("open.example", "client"), external("shut.example", "other"), virtual)
		setPassthrough(w.table, false)
		w.startCaptured()
		expect := func(ip, url, want string) {
			t.Helper()
			w.client.expect(url, want, func() string {
				transport := w.client.transport(captured)
				defer transport.CloseIdleConnections()
				transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
					_, port, _ := net.SplitHostPort(address)
					return w.client.dial(captured, net.JoinHostPort(ip, port))
				}
				return fetch(transport, url)
			})
		}
		for _, ip := range []string{webIP, "192.0.2.77", "fd00::77", publicIP} { // only the first exists
			expect(ip, "http://open.example:9080", "plain")
			expect(ip, "https://open.example:9443", `tls "open.example" 0`)
		}
		expect("240.1.2.3", "http://any.example:9080", "plain")
		for _, passthrough := range []bool{false, true} {
			setPassthrough(w.table, passthrough)
			expect(webIP, "http://other.example:9080", map[bool]string{false: "503", true: "plain"}[passthrough])
			expect("fd00::2", "https://other.example:9443", // a TCP backend opens webIP itself
				map[bool]string{false: "closed", true: `tls "other.example" 0`}[passthrough])
			expect(webIP, "http://shut.example:9080", "503")
			expect(webIP, "https://shut.example:9443", "closed")
		}
	})
}
