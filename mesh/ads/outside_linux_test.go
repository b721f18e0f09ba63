package ads_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Envoy would reject a listener with a name twice, and a proxy must ignore the entries of other namespaces.
func TestOneDestinationGetsEachOutsideName(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		entry := func(namespace, host string, reachable bool) *mesh.Destination {
			d := &mesh.Destination{
				Name: namespace + "/istio.entry/" + host, Outside: &mesh.Outside{Namespace: namespace, Kind: mesh.ByHost, Name: host},
				Ports: []mesh.Port{{Number: barePort, Protocol: mesh.TCP, TLS: mesh.TLS{Mode: mesh.Disable}}},
			}
			if reachable {
				d.Ports[0].Endpoints = []mesh.Endpoint{{Address: webIP, Port: barePort}}
			}
			return d
		}
		denied := &mesh.Destination{
			Name: "kuma.host/kuma.example", Hosts: []string{"kuma.example"}, External: &mesh.External{ByAddress: true},
			Ports: []mesh.Port{port(barePort, mesh.HTTP)},
		}
		put(w.table, entry("shop", "own.example", true), entry("bank", "own.example", false),
			entry("", "shared.example", true), entry("shop", "shared.example", false),
			entry("bank", "foreign.example", true), entry("", "kuma.example", true), denied)
		setPassthrough(w.table, false)
		w.startCaptured()
		for _, c := range [][2]string{{"own", "plain"}, {"shared", "plain"}, {"foreign", "503"}, {"kuma", "503"}} {
			url := "http://" + c[0] + ".example:9080"
			w.client.expect(url, c[1], func() string {
				transport := w.client.transport(captured)
				defer transport.CloseIdleConnections()
				transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
					return w.client.dial(captured, "192.0.2.77:9080")
				}
				return fetch(transport, url)
			})
		}
	})
}

func TestPlaintextIsRefusedWhereARuleRequiresTLS(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		refusal := func(namespace, host string, port uint16) *mesh.Destination {
			return &mesh.Destination{
				Name: fmt.Sprint("istio.entry/tls-only:", host, "/", port), Outside: &mesh.Outside{Kind: mesh.RefusePlaintext, Name: host},
				Ports: []mesh.Port{{Number: port}},
				Rules: []mesh.Rule{{Namespaces: []string{namespace}, TLS: mesh.ClosedTLS()}},
			}
		}
		put(w.table, refusal("shop", "bank.example", barePort), refusal("shop", "*.pay.example", barePort),
			refusal("other", "other.example", barePort), refusal("shop", mesh.AnyHost, bareTLSPort))
		setPassthrough(w.table, true)
		w.startCaptured()
		for host, want := range map[string]string{
			"bank.example": "503", "BANK.example.": "503", "bank.example.:9080": "503", "a.b.pay.example:9080": "503",
			"a.pay.example.": "503", "bank.example:443": "503", "other.example": "plain", "pay.example": "plain",
		} {
			w.client.expect(host, want, func() string {
				return w.client.exchange(captured, webIP+":9080", request("/", host))
			})
		}
		conn := w.client.openAt(webIP + ":9080")
		io.WriteString(conn, request("/", "bank.example"))
		body := pkitest.Must(io.ReadAll(pkitest.Must(http.ReadResponse(bufio.NewReader(conn), nil)).Body))
		if !strings.Contains(string(body), "no open destination for bank.example") {
			t.Errorf("the refusal says %q", body)
		}
		w.client.expectGet(captured, "https://"+webIP+":9443", `tls "" 0`)
		w.client.expectGet(captured, "http://"+webIP+":9443", "503")
		w.client.expectGreeting(captured, webIP+":3306", "hello")
		put(w.table, refusal("shop", mesh.AnyHost, greeterPort))
		w.client.expectGreeting(captured, webIP+":3306", "closed")
	})
}
