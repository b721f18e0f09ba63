package ads_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

func TestOtherClustersAreTheLastResort(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		local, _ := w.web.serveReplica("192.0.2.11", new(atomic.Int32))
		remote := web(httpPort, false) // no server can make a proxy use plaintext for it
		remote.Cluster = "west"
		set := func(tls mesh.TLS, identity string, endpoints ...mesh.Endpoint) {
			d := service("web", 1, port(80, mesh.HTTP, endpoints...))
			d.Ports[0].Remote = []mesh.Endpoint{remote}
			d.Ports[0].TLS = tls
			if identity != "" {
				d.Identities = []string{identity}
			}
			put(w.table, d)
		}
		expect := func(what, want string) {
			t.Helper()
			c.expect(what, "["+want+"]", func() string {
				var all []string
				for range 6 {
					all = append(all, c.get(captured, "http://10.96.0.1/"))
				}
				return fmt.Sprint(slices.Compact(all))
			})
		}
		set(mesh.TLS{}, "", local)
		w.startCaptured()
		expect("the local endpoint", local.Address)
		set(mesh.TLS{}, "")
		expect("no local endpoint", "mtls client")
		set(mesh.TLS{}, "", local)
		expect("the local endpoint again", local.Address)

		dead := mesh.Endpoint{Address: "127.0.0.2", Port: exitedPort}
		set(mesh.TLS{}, "", dead)
		expect("a dead local endpoint", "mtls client")
		set(mesh.TLS{}, "spiffe://cluster.local/ns/other/sa/other")
		expect("a server with another identity", "503")

		local.NotReady = true
		local.Draining = true
		set(mesh.TLS{}, "", local)
		expect("a terminating local endpoint", "mtls client")
		set(mesh.TLS{Mode: mesh.Disable}, "")
		expect("a rule that turns mutual TLS off", "503")
	})
}
