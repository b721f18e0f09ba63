package ads_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A client that ignores its own permissions keeps one connection to Kuma's egress.
func TestTheEgressAppliesAPermissionToAPooledConnection(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		permit := func(ip, account string) {
			d := viaEgress(externalService(ip, httpPort, mesh.HTTP))
			d.External.Backends[0].Access[0].Peers = []string{id(account)}
			put(w.table, d)
		}
		permit("240.0.0.1", "client")
		permit("240.0.0.2", "other")
		w.web.startEnvoy(ads.Proxy{
			IPs:     []netip.Addr{netip.MustParseAddr(webIP)},
			Inbound: []ads.Inbound{pkitest.Must(ads.ParseInbound("7090=8090/http"))},
		})
		w.web.awaitReady()
		connect := func(ip string) func() string {
			config := presenting(w.client.identity, w.ca)
			config.InsecureSkipVerify = true
			config.ServerName = "at-" + ip + ".external.mesh"
			conn := tls.Client(w.connect(nil, egressPort), config)
			responses := bufio.NewReader(conn)
			return func() string {
				conn.SetDeadline(time.Now().Add(process.Timeout))
				io.WriteString(conn, request("/", "a", "X-Chancery-Cluster: egress|at-240.0.0.1"))
				r := pkitest.Must(http.ReadResponse(responses, nil))
				io.Copy(io.Discard, r.Body)
				return fmt.Sprint(r.StatusCode, " ", r.Close)
			}
		}
		pooled := connect("240.0.0.1")
		w.web.expect("a permitted request", "200 false", pooled)
		w.web.expect("another backend", "403 false", connect("240.0.0.2"))
		permit("240.0.0.1", "other")
		w.web.expect("a new connection", "403 false", connect("240.0.0.1"))
		if got := pooled(); got != "403 false" {
			t.Errorf("the next request on the pooled connection gets %s", got)
		}
		permit("240.0.0.1", "client")
		w.web.expect("the permission returns", "200 false", pooled)
	})
}
