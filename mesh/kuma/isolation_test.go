package kuma

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Whatever a tenant has, the other namespaces keep their decisions, and the destinations stay small.
func TestTenantCannotAffectOthers(t *testing.T) {
	shop := client("shop", "a", "app", "front", "tier", "x")
	bank := client("bank", "b")
	known := []Workload{{Client: shop}, {Client: bank}}
	var hostile []*registry.Object
	add := func(kind *registry.Kind, name, rest string) {
		hostile = append(hostile, registry.Decode("z1", kind, fmt.Appendf(nil,
			`{"metadata": {"name": %q, "namespace": "evil", "labels": {%q: "shop", %q: "a"}}, %s}`,
			name, namespaceTag, accountTag, rest), ""))
	}
	var labels strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&labels, `"k%d": "v", `, i)
		add(Selectors, fmt.Sprint("s", i), fmt.Sprintf(`"spec": {"selector": {"n": "%d"}, "ports": [{"port": 80}]}`, i))
		known = append(known,
			Workload{Client: client("evil", fmt.Sprint("job-", i), "tier", "x"), Aliases: []string{"batch"}})
	}
	add(Selectors, "front", `"spec": {"selector": {`+labels.String()+`"a": "b"}, "ports": [{"port": 80}]}`)
	add(Selectors, "broken", `"spec": {"ports": 1}`)
	add(Dataplanes, "a", `"spec": {"networking": {"inbound": [{"tags": {"kuma.io/service": "front_shop_svc_80"}}]}}`)
	add(Dataplanes, "b", `"spec": 1`)
	for i := range 200 {
		spec := fmt.Sprintf(`"spec": {"from": [{"targetRef": {"kind": "Mesh"}, "default": {"action": %q}}]}`,
			[]string{allow, deny, "x"}[i%3])
		add(MeshTrafficPermissions, fmt.Sprint("a", i), []string{"", `"type": "MeshTrafficPermission", `}[i%2]+spec)
	}
	add(MeshTrafficPermissions, "open", `"spec": {}`)

	policies := []string{
		mtp("m", rules("allow: ["+id("Prefix", "td")+"], deny: ["+id("Prefix", "td/ns/evil/sa/job-")+"]")),
	}
	for _, source := range []string{
		"k8s.kuma.io/service-port: '80'", "k8s.kuma.io/service-name: front", "tier: x",
		"kuma.io/service: front_evil_svc_80", "kuma.io/service: front_shop_svc_80", "kuma.io/service: batch_evil_svc",
	} {
		policies = append(policies, tp("p", 1, source, "S: *"), openMesh+denying("kind: MeshSubset, tags: {"+source+"}"))
	}
	for _, policy := range policies {
		text := httpbin + service("shop", "front", "selector: {app: front}, ports: [{port: 80}]") + policy
		alone := compile(t, text, viaEgress, workloads(known[:2]...))
		beside := compile(t, text, viaEgress, workloads(known...), func(in *Input) {
			in.Objects = slices.Concat(hostile, in.Objects)
		})
		visible := func(m *Mesh, c mesh.Client) string {
			d := received(t, m, ServicePrefix+"httpbin")
			b := &d.External.Backends[0]
			return fmt.Sprint(d.For(c).Ports, d.External.Decide(b, c).Deny, b.DecideAtEgress(c.ID("td")).Deny)
		}
		for _, c := range []mesh.Client{shop, bank} {
			want := visible(alone, c)
			got := visible(beside, c)
			if got != want {
				t.Errorf("%s%s: %s; want %s", policy, c.Namespace, got, want)
			}
		}
		if n := len(jsonText(t, beside.Destinations[0])); n > 2*maxNamespaceBytes {
			t.Errorf("%sthe destination has %d bytes", policy, n)
		}
		if warnings := beside.Overview(false).Warnings; len(warnings) > 3 {
			t.Errorf("%sthere are %d warnings", policy, len(warnings))
		}
	}
}

func TestNamespaceOverItsLimitIsClosed(t *testing.T) {
	pod := client("big", "a", "n", "0")
	text := httpbin
	for i := range 200 {
		text += service("big", fmt.Sprint("s", i), fmt.Sprintf("selector: {'n': '%d'}, ports: [{port: 80}]", i))
	}
	const source = "k8s.kuma.io/service-port: '80'"
	visible(t, compile(t, text+tp("p", 1, source, "S: *")), "", pod)
	visible(t, compile(t, text+tp("p", 1, "S: s0_big_svc_80", "S: *")), "a", pod)
	m := compile(t, text+openMesh+denying("kind: MeshSubset, tags: {"+source+"}"))
	visible(t, m, "web", pod, client("big", "b"), web)
	if got := fmt.Sprint(m.Notes()); !strings.Contains(got, "the namespace big has") {
		t.Errorf("notes: %s", got)
	}
}
