package ads_test

import (
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
)

func TestTheSmallerLogHasOnlyExceptions(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, webService(true), service("empty", 3, port(80, mesh.HTTP)), service("bare", 4, port(80, mesh.HTTP,
			web(httpPort, false))))
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive},
			authorize("watch", policy.Audit, fromAccount("watched")),
			authorize("would-deny", policy.Deny, fromAccount("doubted")),
			authorize("would-allow", policy.Allow, fromAccount("client"), fromAccount("watched"), fromAccount("doubted"),
				fromAccount("denied")),
			authorize("deny", policy.Deny, fromAccount("denied")))
		for p, ip := range map[*pod]string{w.client: clientIP, w.web: webIP} {
			must(t, p.inside(func() error {
				return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
			}))
			p.startEnvoy(ads.Proxy{
				IPs: []netip.Addr{netip.MustParseAddr(ip)}, AccessLog: mesh.LogExceptions, Metrics: true,
			})
		}
		c := w.client
		c.awaitReady()
		w.web.awaitReady()
		c.expectGet(captured, "http://10.96.0.1/ordinary", "mtls client")
		c.expectGet(captured, "https://10.96.0.1/", `tls "" 0`)
		c.expectSeries("outbound_", "connections{peer=web} 1", "requests{peer=web,code=200} 1")

		send := func(account string, port int, alpn, header string) {
			conn := w.connect(issue(w.ca, account), port, alpn)
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(ioTimeout))
			fmt.Fprintf(conn, "POST /%s HTTP/1.1\r\nHost: web\r\nConnection: close\r\n%s\r\n", account, header)
			io.ReadFull(conn, make([]byte, 8))
		}
		for _, account := range []string{"watched", "doubted", "stranger", "denied"} {
			send(account, httpPort, "istio-http/1.1", "")
			send(account, greeterPort, "istio", "")
			for _, chain := range []string{"mtls-http", "mtls-tcp"} {
				w.web.expectLine("chain", chain, "downstream_peer_uri_san", id(account))
			}
		}
		send("denied", httpPort, "istio-http/1.1", "Content-Type: application/grpc\r\n")
		w.web.expectLine("response_code", "200", "response_code_details", "rbac_access_denied")
		c.expectGet(captured, "http://10.96.0.3/", "503")
		c.expectLine("direction", "outbound", "details", "no_healthy_upstream")
		c.get(captured, "http://10.96.0.4/plain")
		c.expectLine("direction", "outbound", "dialed", "10.96.0.4", "status", "200")
		w.web.expectLine("chain", "plain-http", "path", "/plain")

		if log := c.envoy.Log(); strings.Contains(log, "10.96.0.1:") {
			t.Errorf("the client has logged ordinary calls:\n%s", log)
		}
		if log := w.web.envoy.Log(); strings.Contains(log, id("client")) {
			t.Errorf("the server has logged ordinary calls:\n%s", log)
		}
	})
}
