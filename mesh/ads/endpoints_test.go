package ads

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/mesh"
)

func TestAffinitySpreadsClientsAndSurvivesARestart(t *testing.T) {
	all := []mesh.Endpoint{{Address: "10.1.0.1"}, {Address: "10.1.0.2"}, {Address: "10.1.0.3"}}
	clients := map[string]int{}
	for i := range 300 {
		name := fmt.Sprint("client-", i)
		first := (&affinity{client: name}).choose(all)
		again := (&affinity{client: name}).choose([]mesh.Endpoint{all[2], all[0], all[1]})
		if len(first) != 3 || !slices.Equal(first, again) || first[0].Fallback != 0 || first[2].Fallback != 2 {
			t.Fatalf("%s got %v, and after a restart %v", name, first, again)
		}
		clients[first[0].Address]++
	}
	for _, e := range all {
		if clients[e.Address] < 70 {
			t.Errorf("clients by endpoint: %v", clients)
		}
	}
}

func TestAPodsTransportChangesLateAndItsIdentityAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c catalog
		var table mesh.Table
		c.cluster.Store("east")
		go c.run(t.Context(), &table)
		address := netip.MustParseAddrPort("10.1.0.1:80")
		put := func(cluster string, pod *mesh.Pod) {
			key := mesh.PodAddress{Cluster: cluster, IP: address.Addr()}.Key()
			table.Apply(map[string]*mesh.Resource{key: {Pod: pod}}, nil)
		}
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			got := "unknown"
			if m := c.find("shop", address); m.known() {
				d, p := m.view(mesh.Client{}, nil)
				got = fmt.Sprint(d.Identities, p.Endpoints[0].MTLS)
			}
			if got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		put("west", &mesh.Pod{Identities: []string{"far"}})
		expect(0, "unknown")
		put("east", &mesh.Pod{Identities: []string{"a"}})
		expect(0, "[a] true")
		put("east", &mesh.Pod{Identities: []string{"a"}, Except: []uint16{80}})
		expect(clientDelay/2, "[a] true")
		expect(clientDelay, "[a] false")
		put("east", &mesh.Pod{Identities: []string{"b"}})
		expect(0, "[b] true")
		put("east", &mesh.Pod{Identities: []string{"b"}, Plaintext: true})
		expect(0, "[b] true")
		table.Apply(nil, []string{"pod:10.1.0.1@east"})
		expect(2*clientDelay, "unknown")
	})
}
