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
	run(t, "S1", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.expect(svc, "a 100%")
	})
	run(t, "S2", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.pod("c1", "a", pod{down: true})
		if r := m.expect(svc, "error 100%"); !strings.Contains(r.Hops[0].Error, "scope LOCAL") ||
			!slices.Contains(r.Steps, "c2//Pod/ns/b is excluded: it is in another cluster") {
			m.Errorf("the reason is not the scope: %v", r)
		}
	})
	run(t, "S3", func(m *multicluster) {
		m.standard(nil, "r")
		m.expect(svc, "error 100%")
	})
	run(t, "S4", func(m *multicluster) {
		m.standard(global, "a", "b")
		m.expect(svc, "a 50%, b 50%")
	})
	run(t, "S5", func(m *multicluster) {
		m.standard(global, "a", "b", "r")
		m.pod("c1", "a", pod{down: true})
		m.expect(svc, "b 100%")
	})
	run(t, "S6", func(m *multicluster) {
		m.standard(global, "a", "b", "r")
		m.pod("c1", "a", pod{down: true})
		m.pod("c2", "b", pod{down: true})
		h := m.expect(svc, "gateway 100%").Hops[0]
		if h.Address != "192.0.2.1:15008" || h.Authority != "svc.ns.svc.cluster.local:80" ||
			!slices.Equal(h.Identities, []string{"spiffe://td/ns/ns/sa/r"}) {
			m.Errorf("hop %+v", h)
		}
	})
	run(t, "S7", func(m *multicluster) {
		m.waypoint("wp", global, preferClose, "r")
		m.service("c1", "svc", service{labels: with(global, useWaypoint)})
		m.expect(svc, "error 100%")
		m.standard(global, "r")
		s := m.state()
		r := s.Workloads["c3//Service/ns/wp"]
		r.NetworkGateway = nil
		r.Addresses = [][]byte{{10, 9, 9, 9}}
		if h := m.expectIn(s, "client", svc, "error 100%").Hops[0]; !strings.Contains(h.Error, "no gateway") {
			m.Error(h.Error)
		}
	})
	run(t, "S11", func(m *multicluster) {
		m.standard(nil)
		m.waypoint("wp", nil, preferClose, "a", "b")
		m.expect(svc, "a 100%")
	})
	run(t, "S12", func(m *multicluster) {
		m.standard(global)
		m.waypoint("wp", nil, preferClose, "a", "b")
		m.expect(svc, "a 100%")
	})
}

func TestScopeEncoding(t *testing.T) {
	row := func(name string, config *istioworkload.ServiceScope, want istioworkload.ServiceScope_Scope) {
		run(t, name, func(m *multicluster) {
			m.standard(global, "a", "b")
			s := m.state()
			if config == nil {
				m.svc(s).Extensions = nil
			} else {
				m.check(anypb.MarshalFrom(m.svc(s).Extensions[0].Config, config, proto.MarshalOptions{}))
			}
			if got, _ := route.Scope(m.svc(s)); got != want {
				m.Errorf("scope %v, want %v", got, want)
			}
			m.expectIn(s, "client", svc, "a 50%, b 50%") // a stock ztunnel does not read it
		})
	}
	row("S8", nil, istioworkload.ServiceScope_GLOBAL)
	row("S9", &istioworkload.ServiceScope{}, istioworkload.ServiceScope_GLOBAL)
	row("S10", &istioworkload.ServiceScope{Scope: istioworkload.ServiceScope_Scope(7).Enum()}, istioworkload.ServiceScope_LOCAL)
}

func TestLoadBalancing(t *testing.T) {
	run(t, "S13", func(m *multicluster) {
		m.standard(global, "a", "b")
		m.pod("c1", "a", pod{node: "far"})
		m.expect(svc, "b 100%")
		m.standard(nil, "a", "b")
		m.expect(svc, "a 100%")
	})
	run(t, "a LOCAL service uses the closest waypoint of its cluster", func(m *multicluster) {
		m.standard(nil, "a", "a2", "b")
		m.expect(svc, "a 50%, a2 50%")
		m.pod("c1", "a", pod{node: "far"})
		m.expect(svc, "a2 100%")
		m.pod("c1", "a2", pod{down: true})
		m.expect(svc, "a 100%") // although b is closer
		m.pod("c1", "a", pod{down: true})
		m.expect(svc, "error 100%")
	})
	run(t, "S14", func(m *multicluster) {
		m.standard(nil)
		m.waypoint("wp", global, object{"internalTrafficPolicy": "Local"}, "a", "b")
		m.expect(svc, "a 100%")
		m.pod("c1", "a", pod{node: "near2"})
		m.expect(svc, "error 100%")
	})
	run(t, "S15", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.pod("c1", "a", pod{down: true})
		m.expect(svc, "error 100%")
		m.client.news()
		m.waypoint("wp", global, object{"publishNotReadyAddresses": true}, "a", "b")
		m.expect(svc, "a 100%")
		if news := m.client.news(); !strings.Contains(news, "c1//Pod/ns/a") {
			m.Errorf("ztunnel has dropped the endpoint, and is not sent it again: %s", news)
		}
	})
	run(t, "S25", func(m *multicluster) {
		m.standard(nil, "a", "b")
		for _, uid := range []string{"c2//Pod/ns/b", "c1//Pod/ns/client"} { // the scope does not depend on the field
			s := m.state()
			s.Workloads[uid].ClusterId = ""
			m.expectIn(s, "client", svc, "a 100%")
		}
		for _, workload := range m.state().Workloads {
			if workload.ClusterId == "" {
				m.Errorf("%s has no cluster", workload.Uid)
			}
		}
		if c := m.connect("", nil); c.err == nil {
			m.Error("a client without a cluster is served")
		}
	})
	run(t, "S28", func(m *multicluster) {
		m.standard(nil, "a", "b")
		for _, want := range []string{"a 100%", "error 100%"} {
			s := m.state()
			m.svc(s).LoadBalancing = &istioworkload.LoadBalancing{Mode: istioworkload.LoadBalancing_PASSTHROUGH}
			m.expectIn(s, "client", svc, want)
			m.pod("c1", "a", pod{down: true})
		}
	})
	run(t, "S31", func(m *multicluster) {
		m.standard(global)
		m.waypoint("wp", global, nil, "a", "r1", "r2", "r3")
		m.expect(svc, "a 25%, gateway 75%")
		m.service("c1", "svc", service{labels: useWaypoint})
		m.expect(svc, "a 100%")
	})
}

func TestWaypointReferences(t *testing.T) {
	canary := func(m *multicluster, scope labels, weight string) {
		m.waypoint("next", global, nil, "a2", "b2")
		m.service("c1", "svc", service{
			labels:      with(scope, useWaypoint, labels{"istio.io/use-waypoint-canary": "next"}),
			annotations: labels{"istio.io/use-waypoint-canary-weight": weight},
		})
	}
	run(t, "S16", func(m *multicluster) {
		m.standard(nil, "b")
		canary(m, global, "10")
		m.expect(svc, "b 90%, a2 5%, b2 5%")
		canary(m, nil, "10")
		m.expect(svc, "a2 100%")
		m.waypoint("wp", global, nil, "a", "b")
		m.expect(svc, "a 90%, a2 10%")
	})
	run(t, "S17", func(m *multicluster) {
		m.standard(nil, "a", "b")
		canary(m, nil, "0")
		m.expect(svc, "a 100%")
		canary(m, nil, "50")
		s := m.state()
		m.svc(s).WeightedWaypoints[0].Weight = 0
		m.svc(s).WeightedWaypoints[1].Weight = 0
		m.expectIn(s, "client", svc, "a 100%")
	})
	run(t, "S18", func(m *multicluster) {
		m.standard(nil, "a", "b")
		for to, want := range (labels{"c1/wp": "a 100%", "a": "a 100%", "b": "error 100%"}) {
			m.gateway("c1", "wp", "istio-waypoint", "IPAddress", m.ip(to))
			m.expect(svc, want)
		}
		m.gateway("c1", "wp", "istio-waypoint", "IPAddress", m.ip("b"))
		m.service("c1", "svc", service{labels: with(global, useWaypoint)})
		m.expect(svc, "b 100%")
	})
	run(t, "S19", func(m *multicluster) {
		m.standard(nil, "b")
		m.gateway("c1", "wp", "istio-waypoint", "Hostname", "b.wp.ns.svc.cluster.local")
		s := m.state()
		s.Workloads["c2//Pod/ns/b"].Hostname = "b.wp.ns.svc.cluster.local"
		m.expectIn(s, "client", svc, "error 100%")
	})
	run(t, "a Gateway cannot claim another namespace's Service", func(m *multicluster) {
		m.standard(nil, "a")
		m.config.Registry.Put(registry.Decode("c1", wds.Gateways, []byte(`{"metadata": {"name": "g"}, "spec": {
			"listeners": [{"protocol": "HBONE"}],
			"addresses": [{"type": "Hostname", "value": "svc.ns.svc.cluster.local"}]}}`), "other"))
		m.expect(svc, "a 100%")
	})
	run(t, "an invalid Gateway keeps its last valid version", func(m *multicluster) {
		m.standard(nil, "a")
		m.gateway("c1", "wp", "istio-waypoint", "IPAddress", "10.0.0")
		m.expect(svc, "a 100%")
		if all := m.config.Registry.Invalid(); len(all) != 1 || all[0].Errors[0].Field != "status.addresses[0].value" {
			m.Errorf("invalid: %v", all)
		}
	})
	run(t, "a missing waypoint is not bypassed", func(m *multicluster) {
		m.service("c1", "svc", service{labels: useWaypoint, pods: []string{"p1"}})
		m.expect(svc, "error 100%")
	})
}

func TestPodAddresses(t *testing.T) {
	run(t, "S21", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.pod("c1", "p1", pod{labels: useWaypoint})
		m.expect("p1", "a 50%, b 50%")
	})
	run(t, "S22", func(m *multicluster) {
		m.standard(nil, "r")
		m.pod("c1", "p1", pod{labels: useWaypoint})
		m.expect("p1", "error 100%")
	})
	run(t, "S23", func(m *multicluster) {
		m.standard(nil, "a", "r")
		m.pod("c1", "a", pod{node: "far"})
		m.pod("c1", "p1", pod{labels: useWaypoint})
		s := m.state()
		q := s.Workloads["c3//Service/ns/wp"]
		q.Addresses = [][]byte{netip.MustParseAddr("10.9.9.9").AsSlice()}
		q.Locality = s.Workloads["c1//Pod/ns/client"].Locality
		m.expectIn(s, "client", "p1", "a 100%")
	})
	run(t, "S24", func(m *multicluster) {
		m.standard(nil, "a")
		m.service("c2", "svc", service{labels: useWaypoint, pods: []string{"p2"}})
		m.expect("p1", "p1 100%")
		m.expect("p2", "p2 100%")
	})
}

func TestServiceEndpoints(t *testing.T) {
	run(t, "S20", func(m *multicluster) {
		m.service("c1", "svc", service{pods: []string{"p1"}})
		m.service("c2", "svc", service{pods: []string{"p2"}})
		m.expect(svc, "p1 100%")
	})
	run(t, "S26", func(m *multicluster) {
		m.standard(global, "a", "b")
		m.expect(svc, "a 50%, b 50%")
		m.client.news()
		m.service("c1", "svc", service{labels: useWaypoint, pods: []string{"p1"}})
		m.expect(svc, "a 100%")
		if news := m.client.news(); news != "ns/svc.ns.svc.cluster.local" {
			m.Errorf("sent %s", news)
		}
	})
	run(t, "S27", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.expect("c1/wp", "a 50%, b 50%")
		m.standard(global)
		m.waypoint("wp", nil, nil, "a", "b")
		m.expect("c1/wp", "a 100%")
	})
	run(t, "S29", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.pod("c1", "p1", pod{labels: useWaypoint})
		m.service("c2", "svc", service{labels: useWaypoint, pods: []string{"p2"}})
		s := m.state()
		m.expectIn(s, "a", "p1", "p1 100%")
		if got := s.Workloads["c2//Pod/ns/p2"].Services; len(got) > 0 {
			m.Errorf("a pod of another cluster is a backend of %v", got)
		}
	})
	// The gateway is not configured by Chancery, so this checks which connections are sent to it.
	run(t, "S30", func(m *multicluster) {
		m.gateway("c3", "g", "istio-east-west", "Hostname", "gateway.example")
		m.service("c1", "svc", service{labels: global})
		m.service("c3", "svc", service{pods: []string{"p3"}})
		m.expect(svc, "error 100%")
		m.service("c3", "svc", service{labels: global, pods: []string{"p3"}})
		if h := m.expect(svc, "gateway 100%").Hops[0]; h.Address != "gateway.example:15008" {
			m.Errorf("hop %+v", h)
		}
	})
	run(t, "another cluster's address does not shadow a local one", func(m *multicluster) {
		m.service("c2", "a-shared", service{labels: global, spec: object{"clusterIP": m.ip(svc)}, pods: []string{"p2"}})
		m.expect(svc, "p2 100%")
		m.service("c1", "svc", service{pods: []string{"p1"}})
		m.expect(svc, "p1 100%")
	})
}
