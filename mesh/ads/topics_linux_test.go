package ads_test

import (
	"fmt"
	"io"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// manualTopics is a server that answers each topic at once, except for addresses.
type manualTopics struct {
	table *mesh.Table
	asked sync.Map // by address
}

func (m *manualTopics) Subscribe(t mesh.Topic) {
	if ip, ok := t.Address(); ok {
		m.asked.Store(ip.String(), true)
	} else {
		m.table.Apply(map[string]*mesh.Resource{t.Key(): {}}, nil)
	}
}

func (*manualTopics) Release(mesh.Topic, string) {}

func (m *manualTopics) answer(ip string, all ...*mesh.Destination) {
	put(m.table, all...)
	m.table.Apply(map[string]*mesh.Resource{mesh.AddressTopic(netip.MustParseAddr(ip)).Key(): {}}, nil)
}

func TestAddressesWaitForAServersAnswer(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		w.web.ip("route add local 10.96.0.0/15 dev lo") // plaintext would get an answer
		meshed := func(name string, n int) *mesh.Destination {
			return service(name, n, port(barePort, mesh.HTTP, web(httpPort, true)))
		}
		var server *manualTopics
		restart := func() {
			c.stop()
			server = &manualTopics{table: new(mesh.Table)}
			server.table.Apply(map[string]*mesh.Resource{
				mesh.PartialKey: {}, mesh.RangeOf(netip.MustParseAddr("10.96.0.0"), "").Key(): {},
				mesh.SettingsKey: {Settings: &mesh.Settings{Passthrough: true}},
			}, nil)
			c.topics = server
			c.start(server.table)
		}
		asked := func(ip string) {
			c.expect("a subscription to "+ip, "true", func() string {
				_, ok := server.asked.Load(ip)
				return fmt.Sprint(ok)
			})
		}
		put(w.table, webService(true), meshed("known", 2))
		setPassthrough(w.table, true)
		w.startCaptured()
		c.first("http://10.96.0.2:9080/", "mtls client")

		// Until the address is answered, the proxy keeps the cluster that it has.
		restart()
		asked("10.96.0.2")
		c.first("http://10.96.0.2:9080/", "mtls client")
		if !strings.Contains(c.String(), "waiting for the mesh's services") {
			t.Errorf("/proxies: %s", c.Server)
		}
		server.answer("10.96.0.1", webService(true))
		server.answer("10.96.0.2", meshed("known", 2))

		c.first("http://10.97.0.1:9080/", "plain") // outside the mesh's ranges
		if process.Full() {
			c.first("http://10.96.0.3:9080/", "closed") // after the whole timeout
		}
		for ip, want := range map[string]string{"10.96.0.3": "mtls client", "10.96.0.4": "plain"} {
			waiting := pkitest.Must(c.dial(captured, ip+":9080"))
			io.WriteString(waiting, "GET / HTTP/1.0\r\n\r\n")
			asked(ip)
			c.first("http://10.96.0.2:9080/", "mtls client")
			if n := c.loaded(ip); n > 0 {
				t.Errorf("%s has %d clusters before its answer", ip, n)
			}
			if want == "plain" {
				server.answer(ip)
			} else {
				server.answer(ip, meshed("new", 3))
			}
			if got := exchange(waiting, 0); !strings.HasSuffix(got, want) {
				t.Errorf("the connection that waited for %s: %q", ip, got)
			}
		}
	})
}
