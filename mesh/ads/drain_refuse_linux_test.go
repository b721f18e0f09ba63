package ads_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The pod client is the one that terminates, because no other application listens in it.
func TestTCPClientsLeaveATerminatingPodThatNoLongerListens(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		terminating := w.client
		caller := w.web
		at := func(ip string) mesh.Endpoint { return mesh.Endpoint{Address: ip, Port: greeterPort, MTLS: true} }
		both := service("db", 1, port(80, mesh.TCP, at(clientIP), at(webIP)), port(81, mesh.TCP, at(clientIP)))
		both.Identities = append(both.Identities, id("client"))
		put(w.table, both)
		caller.ip("route add default via " + clientIP)
		l := terminating.listen(greeterPort)
		w.startCaptured()
		proxy := terminating.drainer()
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { proxy.Watch(ctx) })
		must(t, proxy.Start(ctx))

		client := pkitest.Must(caller.dial(captured, "10.96.0.1:81"))
		defer client.Close()
		server := pkitest.Must(l.Accept())
		defer server.Close()
		l.Close()
		caller.expect("the proxy refuses connections", "true", func() string {
			conn, err := caller.dial(uncaptured, net.JoinHostPort(clientIP, fmt.Sprint(greeterPort)))
			if err == nil {
				conn.Close()
			}
			return fmt.Sprint(err != nil)
		})
		for i := range 8 {
			if got := caller.greeting(captured, "10.96.0.1:80"); got != "hello" {
				t.Errorf("connection %d: %s", i, got)
			}
		}
		io.WriteString(server, "still open\n")
		if got := readLine(client); got != "still open" {
			t.Errorf("an earlier connection: %s", got)
		}
	})
}
