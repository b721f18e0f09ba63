package ads_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

func TestTopologyHintsAreFollowed(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		requests := new(atomic.Int32)
		onNode, _ := w.web.serveReplica("192.0.2.11", requests)
		inZone, _ := w.web.serveReplica("192.0.2.12", requests)
		far, _ := w.web.serveReplica("192.0.2.13", requests)
		setZone := func(zone string) {
			w.table.Apply(map[string]*mesh.Resource{mesh.NodeKey: {Node: "n1"}, mesh.ZoneKey("n1"): {Zone: zone}}, nil)
		}
		// Each hint is NODES/ZONES.
		set := func(hints ...string) {
			endpoints := []mesh.Endpoint{onNode, inZone, far}
			for i, hint := range hints {
				endpoints[i].ForNodes, endpoints[i].ForZones, _ = strings.Cut(hint, "/")
			}
			d := service("web", 1, port(80, mesh.HTTP, endpoints...))
			d.Hinted = true
			put(w.table, d)
		}
		expect := func(what string, want ...mesh.Endpoint) {
			t.Helper()
			var addresses []string
			for _, e := range want {
				addresses = append(addresses, e.Address)
			}
			c.expect(what, fmt.Sprint(addresses), func() string {
				var all []string
				for range 6 {
					all = append(all, c.post("http://10.96.0.1/", ""))
				}
				slices.Sort(all)
				return fmt.Sprint(slices.Compact(all))
			})
		}
		setZone("east")
		set("/east", "/north,east", "/west")
		w.startCaptured()
		expect("the same zone", onNode, inZone)
		setZone("west")
		expect("the node's new zone", far)
		setZone("south")
		expect("a zone without endpoints", onNode, inZone, far)
		setZone("east")
		set("n1/east", "n2/east", "n3/west")
		expect("the same node", onNode)
		set("n4/east", "n2/east", "n3/west")
		expect("the same zone, without an endpoint on the node", onNode, inZone)
		set("n1/east", "n2/east", "/")
		expect("an endpoint without hints", onNode, inZone, far)

		// The preferred endpoint is dead, and no server says so.
		onNode.Port = exitedPort
		onNode.Address = "127.0.0.2"
		set("n1/east", "n2/east", "n3/west")
		expect("the others, while the preferred one is unreachable", inZone, far)
	})
}

func TestALargeServiceLoadsOnlyTheDialedEndpoint(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		endpoints := []mesh.Endpoint{web(httpPort, true)}
		for i := range 6000 {
			ip := fmt.Sprint("10.2.", i/250, ".", i%250)
			endpoints = append(endpoints, mesh.Endpoint{Address: ip, Port: httpPort})
		}
		open := service("large", 0, port(80, mesh.HTTP, endpoints...))
		open.Headless = true
		open.Addresses = nil
		put(w.table, open)
		setPassthrough(w.table, true)
		w.startCaptured()
		c := w.client
		c.first("http://"+webIP+":8080/", "mtls client")
		if n := c.loaded("10.2."); n > 1 {
			t.Errorf("the proxy has %d clusters for addresses that it has not dialed", n)
		}
	})
}
