package wds_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/mesh/wds/route"
)

// Rows that need resources which Chancery never publishes edit the received state.

const svc = "c1/svc"

func TestServiceWaypoints(t *testing.T) {
	run(t, "S1", func(w *world) {
		w.standard(nil, "a", "b")
		w.expect(svc, "a 100%")
	})
	run(t, "S2", func(w *world) {
		w.standard(nil, "a", "b")
		w.pod("c1", "a", pod{down: true})
		if r := w.expect(svc, "error 100%"); !strings.Contains(r.Hops[0].Error, "scope LOCAL") ||
			!slices.Contains(r.Steps, "c2//Pod/ns/b is excluded: it is in another cluster") {
			w.Errorf("the reason is not the scope: %v", r)
		}
	})
	run(t, "S3", func(w *world) {
		w.standard(nil, "r")
		w.expect(svc, "error 100%")
	})
	run(t, "S4", func(w *world) {
		w.standard(global, "a", "b")
		w.expect(svc, "a 50%, b 50%")
	})
	run(t, "S5", func(w *world) {
		w.standard(global, "a", "b", "r")
		w.pod("c1", "a", pod{down: true})
		w.expect(svc, "b 100%")
	})
	run(t, "S6", func(w *world) {
		w.standard(global, "a", "b", "r")
		w.pod("c1", "a", pod{down: true})
		w.pod("c2", "b", pod{down: true})
		h := w.expect(svc, "gateway 100%").Hops[0]
		if h.Address != "192.0.2.1:15008" || h.Authority != "svc.ns.svc.cluster.local:80" ||
			!slices.Equal(h.Identities, []string{"spiffe://td/ns/ns/sa/r"}) {
			w.Errorf("hop %+v", h)
		}
	})
	run(t, "S7", func(w *world) {
		w.waypoint("wp", global, preferClose, "r")
		w.service("c1", "svc", service{labels: with(global, useWaypoint)})
		w.expect(svc, "error 100%")
		w.standard(global, "r")
		s := w.state()
		r := s.Workloads["c3//Service/ns/wp"]
		r.NetworkGateway = nil
		r.Addresses = [][]byte{{10, 9, 9, 9}}
		if h := w.expectIn(s, "client", svc, "error 100%").Hops[0]; !strings.Contains(h.Error, "no gateway") {
			w.Error(h.Error)
		}
	})
	run(t, "S11", func(w *world) {
		w.standard(nil)
		w.waypoint("wp", nil, preferClose, "a", "b")
		w.expect(svc, "a 100%")
	})
	run(t, "S12", func(w *world) {
		w.standard(global)
		w.waypoint("wp", nil, preferClose, "a", "b")
		w.expect(svc, "a 100%")
	})
}

func TestScopeEncoding(t *testing.T) {
	row := func(name string, config *istioworkload.ServiceScope, want istioworkload.ServiceScope_Scope) {
		run(t, name, func(w *world) {
			w.standard(global, "a", "b")
			s := w.state()
			if config == nil {
				w.svc(s).Extensions = nil
			} else {
				w.check(anypb.MarshalFrom(w.svc(s).Extensions[0].Config, config, proto.MarshalOptions{}))
			}
			if got, _ := route.Scope(w.svc(s)); got != want {
				w.Errorf("scope %v, want %v", got, want)
			}
			w.expectIn(s, "client", svc, "a 50%, b 50%") // a stock ztunnel does not read it
		})
	}
	row("S8", nil, istioworkload.ServiceScope_GLOBAL)
	row("S9", &istioworkload.ServiceScope{}, istioworkload.ServiceScope_GLOBAL)
	row("S10", &istioworkload.ServiceScope{Scope: istioworkload.ServiceScope_Scope(7).Enum()}, istioworkload.ServiceScope_LOCAL)
}

func TestLoadBalancing(t *testing.T) {
	run(t, "S13", func(w *world) {
		w.standard(global, "a", "b")
		w.pod("c1", "a", pod{node: "far"})
		w.expect(svc, "b 100%")
		w.standard(nil, "a", "b")
		w.expect(svc, "a 100%")
	})
	run(t, "a LOCAL service uses the closest waypoint of its cluster", func(w *world) {
		w.standard(nil, "a", "a2", "b")
		w.expect(svc, "a 50%, a2 50%")
		w.pod("c1", "a", pod{node: "far"})
		w.expect(svc, "a2 100%")
		w.pod("c1", "a2", pod{down: true})
		w.expect(svc, "a 100%") // although b is closer
		w.pod("c1", "a", pod{down: true})
		w.expect(svc, "error 100%")
	})
	run(t, "S14", func(w *world) {
		w.standard(nil)
		w.waypoint("wp", global, object{"internalTrafficPolicy": "Local"}, "a", "b")
		w.expect(svc, "a 100%")
		w.pod("c1", "a", pod{node: "near2"})
		w.expect(svc, "error 100%")
	})
	run(t, "S15", func(w *world) {
		w.standard(nil, "a", "b")
		w.pod("c1", "a", pod{down: true})
		w.expect(svc, "error 100%")
		w.client.news()
		w.waypoint("wp", global, object{"publishNotReadyAddresses": true}, "a", "b")
		w.expect(svc, "a 100%")
		if news := w.client.news(); !strings.Contains(news, "c1//Pod/ns/a") {
			w.Errorf("ztunnel has dropped the endpoint, and is not sent it again: %s", news)
		}
	})
	run(t, "S25", func(w *world) {
		w.standard(nil, "a", "b")
		for _, uid := range []string{"c2//Pod/ns/b", "c1//Pod/ns/client"} { // the scope does not depend on the field
			s := w.state()
			s.Workloads[uid].ClusterId = ""
			w.expectIn(s, "client", svc, "a 100%")
		}
		for _, workload := range w.state().Workloads {
			if workload.ClusterId == "" {
				w.Errorf("%s has no cluster", workload.Uid)
			}
		}
		if c := w.connect("", nil); c.err == nil {
			w.Error("a client without a cluster is served")
		}
	})
	run(t, "S28", func(w *world) {
		w.standard(nil, "a", "b")
		for _, want := range []string{"a 100%", "error 100%"} {
			s := w.state()
			w.svc(s).LoadBalancing = &istioworkload.LoadBalancing{Mode: istioworkload.LoadBalancing_PASSTHROUGH}
			w.expectIn(s, "client", svc, want)
			w.pod("c1", "a", pod{down: true})
		}
	})
	run(t, "S31", func(w *world) {
		w.standard(global)
		w.waypoint("wp", global, nil, "a", "r1", "r2", "r3")
		w.expect(svc, "a 25%, gateway 75%")
		w.service("c1", "svc", service{labels: useWaypoint})
		w.expect(svc, "a 100%")
	})
}

func TestWaypointReferences(t *testing.T) {
	canary := func(w *world, scope labels, weight string) {
		w.waypoint("next", global, nil, "a2", "b2")
		w.service("c1", "svc", service{
			labels:      with(scope, useWaypoint, labels{"istio.io/use-waypoint-canary": "next"}),
			annotations: labels{"istio.io/use-waypoint-canary-weight": weight},
		})
	}
	run(t, "S16", func(w *world) {
		w.standard(nil, "b")
		canary(w, global, "10")
		w.expect(svc, "b 90%, a2 5%, b2 5%")
		canary(w, nil, "10")
		w.expect(svc, "a2 100%")
		w.waypoint("wp", global, nil, "a", "b")
		w.expect(svc, "a 90%, a2 10%")
	})
	run(t, "S17", func(w *world) {
		w.standard(nil, "a", "b")
		canary(w, nil, "0")
		w.expect(svc, "a 100%")
		canary(w, nil, "50")
		s := w.state()
		w.svc(s).WeightedWaypoints[0].Weight = 0
		w.svc(s).WeightedWaypoints[1].Weight = 0
		w.expectIn(s, "client", svc, "a 100%")
	})
	run(t, "S18", func(w *world) {
		w.standard(nil, "a", "b")
		for to, want := range (labels{"c1/wp": "a 100%", "a": "a 100%", "b": "error 100%"}) {
			w.gateway("c1", "wp", "istio-waypoint", "IPAddress", w.ip(to))
			w.expect(svc, want)
		}
		w.gateway("c1", "wp", "istio-waypoint", "IPAddress", w.ip("b"))
		w.service("c1", "svc", service{labels: with(global, useWaypoint)})
		w.expect(svc, "b 100%")
	})
	run(t, "S19", func(w *world) {
		w.standard(nil, "b")
		w.gateway("c1", "wp", "istio-waypoint", "Hostname", "b.wp.ns.svc.cluster.local")
		s := w.state()
		s.Workloads["c2//Pod/ns/b"].Hostname = "b.wp.ns.svc.cluster.local"
		w.expectIn(s, "client", svc, "error 100%")
	})
	run(t, "a Gateway cannot claim another namespace's Service", func(w *world) {
		w.standard(nil, "a")
		w.config.Registry.Put(registry.Decode("c1", wds.Gateways, []byte(`{"metadata": {"name": "g"}, "spec": {
			"listeners": [{"protocol": "HBONE"}],
			"addresses": [{"type": "Hostname", "value": "svc.ns.svc.cluster.local"}]}}`), "other"))
		w.expect(svc, "a 100%")
	})
	run(t, "an invalid Gateway keeps its last valid version", func(w *world) {
		w.standard(nil, "a")
		w.gateway("c1", "wp", "istio-waypoint", "IPAddress", "10.0.0")
		w.expect(svc, "a 100%")
		if all := w.config.Registry.Invalid(); len(all) != 1 || all[0].Errors[0].Field != "status.addresses[0].value" {
			w.Errorf("invalid: %v", all)
		}
	})
	run(t, "a missing waypoint is not bypassed", func(w *world) {
		w.service("c1", "svc", service{labels: useWaypoint, pods: []string{"p1"}})
		w.expect(svc, "error 100%")
	})
}

func TestPodAddresses(t *testing.T) {
	run(t, "S21", func(w *world) {
		w.standard(nil, "a", "b")
		w.pod("c1", "p1", pod{labels: useWaypoint})
		w.expect("p1", "a 50%, b 50%")
	})
	run(t, "S22", func(w *world) {
		w.standard(nil, "r")
		w.pod("c1", "p1", pod{labels: useWaypoint})
		w.expect("p1", "error 100%")
	})
	run(t, "S23", func(w *world) {
		w.standard(nil, "a", "r")
		w.pod("c1", "a", pod{node: "far"})
		w.pod("c1", "p1", pod{labels: useWaypoint})
		s := w.state()
		q := s.Workloads["c3//Service/ns/wp"]
		q.Addresses = [][]byte{netip.MustParseAddr("10.9.9.9").AsSlice()}
		q.Locality = s.Workloads["c1//Pod/ns/client"].Locality
		w.expectIn(s, "client", "p1", "a 100%")
	})
	run(t, "S24", func(w *world) {
		w.standard(nil, "a")
		w.service("c2", "svc", service{labels: useWaypoint, pods: []string{"p2"}})
		w.expect("p1", "p1 100%")
		w.expect("p2", "p2 100%")
	})
}

func TestServiceEndpoints(t *testing.T) {
	run(t, "S20", func(w *world) {
		w.service("c1", "svc", service{pods: []string{"p1"}})
		w.service("c2", "svc", service{pods: []string{"p2"}})
		w.expect(svc, "p1 100%")
	})
	run(t, "S26", func(w *world) {
		w.standard(global, "a", "b")
		w.expect(svc, "a 50%, b 50%")
		w.client.news()
		w.service("c1", "svc", service{labels: useWaypoint, pods: []string{"p1"}})
		w.expect(svc, "a 100%")
		if news := w.client.news(); news != "ns/svc.ns.svc.cluster.local" {
			w.Errorf("sent %s", news)
		}
	})
	run(t, "S27", func(w *world) {
		w.standard(nil, "a", "b")
		w.expect("c1/wp", "a 50%, b 50%")
		w.standard(global)
		w.waypoint("wp", nil, nil, "a", "b")
		w.expect("c1/wp", "a 100%")
	})
	run(t, "S29", func(w *world) {
		w.standard(nil, "a", "b")
		w.pod("c1", "p1", pod{labels: useWaypoint})
		w.service("c2", "svc", service{labels: useWaypoint, pods: []string{"p2"}})
		s := w.state()
		w.expectIn(s, "a", "p1", "p1 100%")
		if got := s.Workloads["c2//Pod/ns/p2"].Services; len(got) > 0 {
			w.Errorf("a pod of another cluster is a backend of %v", got)
		}
	})
	// The gateway is not configured by Chancery, so this checks which connections are sent to it.
	run(t, "S30", func(w *world) {
		w.gateway("c3", "g", "istio-east-west", "Hostname", "gateway.example")
		w.service("c1", "svc", service{labels: global})
		w.service("c3", "svc", service{pods: []string{"p3"}})
		w.expect(svc, "error 100%")
		w.service("c3", "svc", service{labels: global, pods: []string{"p3"}})
		if h := w.expect(svc, "gateway 100%").Hops[0]; h.Address != "gateway.example:15008" {
			w.Errorf("hop %+v", h)
		}
	})
	run(t, "another cluster's address does not shadow a local one", func(w *world) {
		w.service("c2", "a-shared", service{labels: global, spec: object{"clusterIP": w.ip(svc)}, pods: []string{"p2"}})
		w.expect(svc, "p2 100%")
		w.service("c1", "svc", service{pods: []string{"p1"}})
		w.expect(svc, "p1 100%")
	})
}
