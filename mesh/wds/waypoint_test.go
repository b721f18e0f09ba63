package wds

import (
	"testing"

	"github.com/chancery-project/chancery/mesh/registry"
)

func TestPodAddressUsesTheClosestWaypoint(t *testing.T) {
	inMesh(t, "three clusters", func(m *mesh) {
		for i, cluster := range []string{"c1", "c2", "c3"} {
			m.put(registry.Namespaces, cluster+"//shop", "", "")
			m.put(registry.Nodes, cluster+"//node", "topology.kubernetes.io/region: "+cluster, "")
			m.waypoint(cluster+"/shop/wp", 1+i, "all")
		}
		m.put(Gateways, "c3/istio-system/in", "", `spec: {gatewayClassName: istio-east-west,
			listeners: [{protocol: HBONE}], addresses: [{value: 192.0.2.1}]}`)
		m.pod("c1/shop/cart", "10.1.0.9", useWaypoint)
		m.expect("shop", "10.1.0.9", "c1/shop/wp")
		m.config.Registry.Drop(keyAt(registry.Pods, "c1/shop/wp"))
		m.expect("shop", "10.1.0.9", "c2/shop/wp")
		m.config.Registry.Drop(keyAt(registry.Pods, "c2/shop/wp"))
		m.expect("shop", "10.96.0.1", "c3//Service/shop/wp")
		m.expect("shop", "10.1.0.9", "error")
	})
}

func TestUnusableWaypointClosesItsTargets(t *testing.T) {
	const foreign = useWaypoint + ", istio.io/use-waypoint-namespace: bank"
	for name, c := range map[string]struct {
		labels, warning string
		setUp           func(*mesh)
	}{
		"missing": {useWaypoint, "is missing or invalid", func(*mesh) {}},
		"invalid": {useWaypoint, "is missing or invalid", func(m *mesh) { m.waypoint("c1/shop/wp", 1, "everything") }},
		"foreign": {foreign, "does not allow", func(m *mesh) { m.waypoint("c1/bank/wp", 1, "all") }},
		"at another namespace's pod": {useWaypoint, "has no usable address", func(m *mesh) {
			m.put(Gateways, "c1/shop/wp", "istio.io/waypoint-for: all",
				hbone+", status: {addresses: [{value: 10.1.0.2}]}")
		}},
	} {
		for _, on := range []string{"object", "namespace"} {
			inMesh(t, name+", by the "+on, func(m *mesh) {
				labels := map[string]string{on: c.labels}
				c.setUp(m)
				m.put(registry.Namespaces, "c1//shop", labels["namespace"], "")
				m.service("c1/shop/cart", 2, labels["object"], "")
				m.pod("c1/shop/cart", "10.2.0.2", labels["object"])
				m.put(registry.ServiceEntries, "c1/shop/api", labels["object"],
					"spec: {hosts: [api.example], addresses: [192.0.2.1]}")
				m.put(registry.WorkloadEntries, "c1/shop/vm", labels["object"], "spec: {address: 192.0.2.2}")
				for _, ip := range []string{"10.96.0.2", "10.2.0.2", "192.0.2.1", "192.0.2.2"} {
					m.expect("shop", ip, "error")
				}
				m.warns(c.warning)
			})
		}
	}
	inMesh(t, "for other traffic", func(m *mesh) {
		m.waypoint("c1/shop/wp", 1, "service")
		m.put(registry.Namespaces, "c1//shop", useWaypoint, "")
		m.service("c1/shop/cart", 2, "", "")
		m.expect("shop", "10.2.0.2", "c1/shop/cart")
		m.warns("")
		m.pod("c1/shop/cart", "10.2.0.2", useWaypoint)
		m.expect("shop", "10.2.0.2", "error")
		m.waypoint("c1/shop/wp", 1, "workload")
		m.service("c1/shop/cart", 2, useWaypoint, "")
		m.expect("shop", "10.96.0.2", "error")
		m.warns("Service shop/cart: connections fail")
		m.waypoint("c1/shop/wp", 1, "all")
		m.warns("")
	})
}

func TestEntriesPassTheirWaypoint(t *testing.T) {
	const api = `spec: {hosts: [api.example, "*.api.example"], addresses: [192.0.2.1, 198.51.100.0/24]},
		status: {addresses: [{host: "*.api.example", value: 240.240.0.1}]}`
	addresses := []string{"192.0.2.1", "198.51.100.7", "240.240.0.1"}
	inMesh(t, "a tenant's", func(m *mesh) {
		m.waypoint("c1/shop/wp", 1, "all")
		m.put(registry.ServiceEntries, "c1/shop/api", "", api)
		m.expect("shop", "192.0.2.1", "passthrough")
		m.put(registry.ServiceEntries, "c1/shop/api", useWaypoint, api)
		m.put(registry.WorkloadEntries, "c1/shop/vm", "", "spec: {address: 192.0.2.2, labels: {"+useWaypoint+"}}")
		for _, ip := range append(addresses, "192.0.2.2") {
			m.expect("shop", ip, "c1/shop/wp")
			m.expect("bank", ip, "passthrough")
		}
		m.warns("ServiceEntry shop/api: it applies only to clients in its namespace")
	})
	inMesh(t, "the root namespace's", func(m *mesh) {
		m.waypoint("c1/istio-system/wp", 1, "service")
		m.put(registry.ServiceEntries, "c1/istio-system/api", useWaypoint, api)
		for _, ip := range addresses {
			m.expect("bank", ip, "c1/istio-system/wp")
		}
		m.warns("")
		m.put(registry.ServiceEntries, "c1/istio-system/same-host", useWaypoint,
			"spec: {hosts: [api.example], addresses: [192.0.2.3]}")
		m.expect("bank", "192.0.2.3", "c1/istio-system/wp")
		m.expect("bank", "192.0.2.1", "c1/istio-system/wp")
		m.put(registry.ServiceEntries, "c1/istio-system/same-host", useWaypoint,
			`spec: {hosts: [own.example], addresses: [192.0.2.3], exportTo: ["."]}`)
		m.expect("bank", "192.0.2.3", "passthrough")
	})
	for name, c := range map[string]struct{ labels, body, ip, warning string }{
		"no address": {useWaypoint, "spec: {hosts: [a.example]}", noAddress.Addr().String(), "has no address"},
		"bad address": {
			useWaypoint, "spec: {hosts: [a.example], addresses: [192.0.2, 192.0.2.1]}", "192.0.2.1", "it is invalid",
		},
		"wrong type": {useWaypoint, "spec: {hosts: 1, addresses: [192.0.2.1]}", "192.0.2.1", "it is invalid"},
		"HBONE endpoint": {
			"", "spec: {endpoints: [{address: 192.0.2.1, labels: {networking.istio.io/tunnel: http}}]}", "192.0.2.1",
			"requires HBONE",
		},
	} {
		inMesh(t, name, func(m *mesh) {
			m.waypoint("c1/shop/wp", 1, "all")
			m.put(registry.ServiceEntries, "c1/shop/api", c.labels, c.body)
			m.expect("shop", c.ip, "error")
			m.warns(c.warning)
		})
	}
}
