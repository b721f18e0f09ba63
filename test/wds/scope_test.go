package wds_test

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/mesh/wds/route"
)

func (w *world) scopes(text string) (warnings []error, err error) {
	var entries []wds.ScopeConfig
	w.check(yaml.UnmarshalStrict([]byte(text), &entries))
	w.config.Scopes, warnings, err = wds.NewScopes(entries)
	return warnings, err
}

// expectScope checks the published scope of a Service with the given labels. Nil namespace labels remove the namespace.
func (w *world) expectScope(namespace, l labels, want string) {
	w.Helper()
	if w.put("c1", registry.Namespaces, "ns", namespace, nil, nil); namespace == nil {
		w.drop("c1", registry.Namespaces, "ns")
	}
	w.service("c1", "svc", service{labels: l})
	if got, stated := route.Scope(w.svc(w.state())); !stated || got.String() != want {
		w.Errorf("namespace %v, Service %v: scope %v (stated: %v), want %s", namespace, l, got, stated, want)
	}
}

func TestScopeConfigs(t *testing.T) {
	none := labels{}
	x := labels{"x": "y"}
	run(t, "C1", func(w *world) { w.expectScope(none, global, "GLOBAL") })
	run(t, "C2", func(w *world) {
		w.expectScope(none, labels{"istio.io/global": "false"}, "LOCAL")
		w.expectScope(global, none, "LOCAL")
	})
	run(t, "C3", func(w *world) {
		w.scopes(`[{namespaceSelector: {matchLabels: {x: "y"}},
			servicesSelector: {matchLabels: {x: "y"}}, scope: GLOBAL}]`)
		w.expectScope(x, x, "GLOBAL")
		w.expectScope(none, x, "LOCAL")
		w.expectScope(x, none, "LOCAL")
	})
	run(t, "C4", func(w *world) {
		w.scopes(`[{scope: GLOBAL}]`)
		w.expectScope(none, none, "GLOBAL")
	})
	run(t, "C5", func(w *world) {
		w.scopes(`[{namespaceSelector: {matchExpressions: [{key: istio.io/local, operator: DoesNotExist}]},
			scope: GLOBAL}]`)
		w.expectScope(none, none, "GLOBAL")
		w.expectScope(labels{"istio.io/local": ""}, none, "LOCAL")
	})
	run(t, "C6", func(w *world) {
		const local = `{servicesSelector: {matchLabels: {x: "y"}}, scope: LOCAL}`
		for _, text := range []string{"[" + local + ", {scope: GLOBAL}]", "[{scope: GLOBAL}, " + local + "]"} {
			w.server = nil
			w.client = nil
			w.scopes(text)
			w.expectScope(none, x, "LOCAL")
			w.expectScope(none, none, "GLOBAL")
		}
	})
	run(t, "C7", func(w *world) {
		const bad = `servicesSelector: {matchExpressions: [{key: x, operator: Like}]}`
		for _, text := range []string{"[{" + bad + ", scope: LOCAL}]", "[{scope: global}]"} {
			if _, err := w.scopes(text); err == nil {
				w.Errorf("%s is accepted", text)
			}
		}
		warnings, err := w.scopes("[{" + bad + `, scope: GLOBAL},
			{servicesSelector: {matchLabels: {x: "y"}}, scope: GLOBAL}]`)
		if w.check(err); len(warnings) != 1 || !strings.Contains(warnings[0].Error(), "[0].servicesSelector") {
			w.Errorf("warnings %v", warnings)
		}
		w.expectScope(none, none, "LOCAL")
		w.expectScope(none, x, "GLOBAL")
	})
	run(t, "C8", func(w *world) {
		w.expectScope(nil, global, "LOCAL")
		w.expectScope(none, global, "GLOBAL")
	})
}

func TestScopeAcrossClusters(t *testing.T) {
	both := func(w *world, local, remote labels) {
		w.service("c1", "svc", service{labels: local, pods: []string{"p1"}})
		w.service("c2", "svc", service{labels: remote, pods: []string{"p2"}})
	}
	run(t, "C9", func(w *world) {
		w.service("c2", "svc", service{pods: []string{"p2"}})
		w.expect("c2/svc", "passthrough 100%")
		w.service("c2", "svc", service{labels: global, pods: []string{"p2"}})
		w.expect("c2/svc", "p2 100%")
	})
	for name, scopes := range map[string][2]labels{"C10": {nil, global}, "C11": {global, nil}} {
		run(t, name, func(w *world) {
			both(w, global, global)
			w.expect("c2/svc", "p1 50%, p2 50%")
			both(w, scopes[0], scopes[1])
			w.expect(svc, "p1 100%")
			w.expect("c2/svc", "passthrough 100%")
		})
	}
	run(t, "C12", func(w *world) {
		w.config.SingleCluster = true
		w.standard(global, "a", "b", "r")
		w.expect(svc, "a 100%")
		s := w.state()
		if _, stated := route.Scope(w.svc(s)); stated || len(s.Workloads) != 3 ||
			w.svc(s).Waypoint.GetHostname().Hostname != "wp.ns.svc.cluster.local" {
			w.Errorf("published %v", s)
		}
	})
}
