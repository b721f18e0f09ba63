package wds_test

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/mesh/wds/route"
)

func (m *multicluster) scopes(text string) (warnings []error, err error) {
	var entries []wds.ScopeConfig
	m.check(yaml.UnmarshalStrict([]byte(text), &entries))
	m.config.Scopes, warnings, err = wds.NewScopes(entries)
	return warnings, err
}

// expectScope checks the published scope of a Service with the given labels. Nil namespace labels remove the namespace.
func (m *multicluster) expectScope(namespace, l labels, want string) {
	m.Helper()
	if m.put("c1", registry.Namespaces, "ns", namespace, nil, nil); namespace == nil {
		m.drop("c1", registry.Namespaces, "ns")
	}
	m.service("c1", "svc", service{labels: l})
	if got, stated := route.Scope(m.svc(m.state())); !stated || got.String() != want {
		m.Errorf("namespace %v, Service %v: scope %v (stated: %v), want %s", namespace, l, got, stated, want)
	}
}

func TestScopeConfigs(t *testing.T) {
	none := labels{}
	x := labels{"x": "y"}
	run(t, "C1", func(m *multicluster) { m.expectScope(none, global, "GLOBAL") })
	run(t, "C2", func(m *multicluster) {
		m.expectScope(none, labels{"istio.io/global": "false"}, "LOCAL")
		m.expectScope(global, none, "LOCAL")
	})
	run(t, "C3", func(m *multicluster) {
		m.scopes(`[{namespaceSelector: {matchLabels: {x: "y"}},
			servicesSelector: {matchLabels: {x: "y"}}, scope: GLOBAL}]`)
		m.expectScope(x, x, "GLOBAL")
		m.expectScope(none, x, "LOCAL")
		m.expectScope(x, none, "LOCAL")
	})
	run(t, "C4", func(m *multicluster) {
		m.scopes(`[{scope: GLOBAL}]`)
		m.expectScope(none, none, "GLOBAL")
	})
	run(t, "C5", func(m *multicluster) {
		m.scopes(`[{namespaceSelector: {matchExpressions: [{key: istio.io/local, operator: DoesNotExist}]},
			scope: GLOBAL}]`)
		m.expectScope(none, none, "GLOBAL")
		m.expectScope(labels{"istio.io/local": ""}, none, "LOCAL")
	})
	run(t, "C6", func(m *multicluster) {
		const local = `{servicesSelector: {matchLabels: {x: "y"}}, scope: LOCAL}`
		for _, text := range []string{"[" + local + ", {scope: GLOBAL}]", "[{scope: GLOBAL}, " + local + "]"} {
			m.server = nil
			m.client = nil
			m.scopes(text)
			m.expectScope(none, x, "LOCAL")
			m.expectScope(none, none, "GLOBAL")
		}
	})
	run(t, "C7", func(m *multicluster) {
		const bad = `servicesSelector: {matchExpressions: [{key: x, operator: Like}]}`
		for _, text := range []string{"[{" + bad + ", scope: LOCAL}]", "[{scope: global}]"} {
			if _, err := m.scopes(text); err == nil {
				m.Errorf("%s is accepted", text)
			}
		}
		warnings, err := m.scopes("[{" + bad + `, scope: GLOBAL},
			{servicesSelector: {matchLabels: {x: "y"}}, scope: GLOBAL}]`)
		if m.check(err); len(warnings) != 1 || !strings.Contains(warnings[0].Error(), "[0].servicesSelector") {
			m.Errorf("warnings %v", warnings)
		}
		m.expectScope(none, none, "LOCAL")
		m.expectScope(none, x, "GLOBAL")
	})
	run(t, "C8", func(m *multicluster) {
		m.expectScope(nil, global, "LOCAL")
		m.expectScope(none, global, "GLOBAL")
	})
}

func TestScopeAcrossClusters(t *testing.T) {
	both := func(m *multicluster, local, remote labels) {
		m.service("c1", "svc", service{labels: local, pods: []string{"p1"}})
		m.service("c2", "svc", service{labels: remote, pods: []string{"p2"}})
	}
	run(t, "C9", func(m *multicluster) {
		m.service("c2", "svc", service{pods: []string{"p2"}})
		m.expect("c2/svc", "passthrough 100%")
		m.service("c2", "svc", service{labels: global, pods: []string{"p2"}})
		m.expect("c2/svc", "p2 100%")
	})
	for name, scopes := range map[string][2]labels{"C10": {nil, global}, "C11": {global, nil}} {
		run(t, name, func(m *multicluster) {
			both(m, global, global)
			m.expect("c2/svc", "p1 50%, p2 50%")
			both(m, scopes[0], scopes[1])
			m.expect(svc, "p1 100%")
			m.expect("c2/svc", "passthrough 100%")
		})
	}
	run(t, "C12", func(m *multicluster) {
		m.config.SingleCluster = true
		m.standard(global, "a", "b", "r")
		m.expect(svc, "a 100%")
		s := m.state()
		if _, stated := route.Scope(m.svc(s)); stated || len(s.Workloads) != 3 ||
			m.svc(s).Waypoint.GetHostname().Hostname != "wp.ns.svc.cluster.local" {
			m.Errorf("published %v", s)
		}
	})
}
