package kuma

import (
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

const (
	webID     = "td/ns/default/sa/web"
	backendID = "td/ns/default/sa/backend"
	gateway   = "---\n{type: Dataplane, name: gw, networking: {gateway: {type: DELEGATED, tags: {kuma.io/service: gw}}}}\n"
)

var (
	allowAll = tp("all", 1, "S: *", "S: *")
	allowWeb = tp("web", 2, "S: web", "S: httpbin")
	regions  = es("a", "S: httpbin, region: us") + es("b", "S: httpbin, region: eu") + dataplanes +
		tp("us", 1, "S: web", "S: httpbin, region: us")
)

// Each variant of a row must give the same result, in either order of its documents.
func TestMatching(t *testing.T) {
	fromWeb := func(day int, to string) string { return tp("w", day, "S: web", to) }
	fromBackend := func(day int, to string) string { return tp("b", day, "S: backend", to) }
	for _, row := range []struct{ name, documents, want string }{
		{"K1", "", ""},
		{"K2", allowWeb, "web"},
		{"K4", fromBackend(1, "S: httpbin") + fromWeb(2, "S: httpbin"), "web"},
		{"K5", fromBackend(2, "S: httpbin") + fromWeb(1, "S: httpbin"), "backend"},
		{"K6", allowAll + allowWeb, "web"},
		{"K6", tp("all", 9, "S: *", "S: *") + allowWeb, "web"},
		{"K7", allowAll + tp("ghost", 1, "S: ghost", "S: httpbin"), ""},
		{"K8", fromWeb(2, "S: httpbin") + fromBackend(1, "S: httpbin, P: http"), "backend"},
		{"K9", fromWeb(2, "S: httpbin") + fromBackend(1, "S: *, P: *"), "backend"},
		{"K10", fromWeb(2, "S: *, P: http") + fromBackend(1, "S: httpbin, P: *"), "web"},
		{"K10", fromWeb(1, "S: *, P: http") + fromBackend(2, "S: httpbin, P: *"), "backend"},
		{"K11", fromWeb(1, "S: httpbin") + fromBackend(1, "S: httpbin"), "backend"},
		{"K12", fromWeb(1, "S: * | S: httpbin") + fromBackend(2, "S: *"), "web"},
		{"K13", tp("both", 1, "S: web | S: backend", "S: httpbin"), "web backend"},
		{"K14", tp("v2", 1, "S: web, version: v2", "S: httpbin"), ""},
		{"K14", tp("v1", 1, "S: web, version: v1", "S: httpbin"), "web"},
		{"K15", tp("team", 1, "team: *", "S: httpbin"), "web"},
		{"K16", dp("two", "S: web, version: v1 | S: api, version: v2") + tp("p", 1, "S: web, version: v2", "S: *"), ""},
		{"K16", dp("two", "S: web, version: v1 | S: api, version: v2") + tp("p", 1, "S: api, version: v2", "S: *"), "two"},
		{"K17", gateway + tp("gw", 1, "S: gw", "S: httpbin"), "gw"},
		{"K18", fromWeb(1, "S: httpbin, version: 1"), ""},
		{"K29", strings.Replace(allowAll, "mesh: default", "mesh: other", 1), ""},
		{"K31", gateway, "gw"},
		{"K31", gateway + tp("other", 1, "S: web", "S: other"), ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			for _, order := range []func(*Input){func(*Input) {}, func(in *Input) { slices.Reverse(in.Objects) }} {
				visible(t, compile(t, httpbin+dataplanes+row.documents, order), row.want,
					web, backend, client("default", "two"), client("default", "gw"))
			}
		})
	}
}

func TestEndpoints(t *testing.T) {
	t.Run("K3", func(t *testing.T) {
		m := compile(t, httpbin+es("db", "S: db")+dataplanes+allowAll)
		for _, c := range []mesh.Client{web, backend, client("other", "unknown")} {
			sees(t, m, "httpbin", c, "httpbin@httpbin.example")
			sees(t, m, "db", c, "db@db.example")
		}
	})
	t.Run("K19", func(t *testing.T) { sees(t, compile(t, regions), "httpbin", web, "a@a.example") })
	t.Run("K21", func(t *testing.T) { // test/kuma does it live
		for _, step := range [][2]string{{"", ""}, {allowWeb, "web"}, {"", ""}} {
			visible(t, compile(t, httpbin+dataplanes+step[0]), step[1], web, backend)
		}
	})
	t.Run("K22", func(t *testing.T) {
		m := compile(t, httpbin)
		if s := m.Status(nil, true); s.Enforced || len(s.Warnings) != 1 ||
			!strings.Contains(s.Warnings[0], "cannot be enforced") {
			t.Errorf("with passthrough: %+v", s)
		}
		if s := m.Status(nil, false); !s.Enforced || s.Warnings != nil {
			t.Errorf("without passthrough: %+v", s)
		}
	})
	t.Run("K23", func(t *testing.T) {
		m := compile(t, httpbin)
		for name, host := range map[string]string{ServicePrefix + "httpbin": "httpbin.mesh", HostPrefix +
			"httpbin.example": "httpbin.example"} {
			d := received(t, m, name).For(web)
			if d.Hosts[0] != host || (len(d.Addresses[""]) == 1) == d.External.ByAddress || len(d.Ports) != 1 ||
				d.Ports[0].Endpoints != nil {
				t.Errorf("a hidden destination must keep its host, address and port: %+v", d)
			}
		}
	})
	t.Run("K24", func(t *testing.T) {
		d := received(t, compile(t, httpbin), ServicePrefix+"httpbin")
		d.Rules = []mesh.Rule{{TLS: mesh.TLS{Mode: mesh.Disable}}}
		if p := d.For(web).Ports[0]; p.TLS.Mode != mesh.Disable || p.Endpoints != nil {
			t.Errorf("without mTLS: %+v", p)
		}
	})
	t.Run("K30", func(t *testing.T) {
		const head, one = "{type: TrafficPermission, name: p, ", "[{match: {a: b}}]"
		rejected(t, head+"sources: [], destinations: "+one+"}", "sources: must have at least one element")
		rejected(t, head+"sources: "+one+"}", "destinations: must have at least one element")
		rejected(t, head+"sources: [{match: {}}], destinations: "+one+"}", "sources[0].match: must have at least one tag")
	})
	t.Run("K32", func(t *testing.T) { // only the mode decides whether the default is to deny
		visible(t, compile(t, httpbin+dataplanes), "", web, backend)
		m := compile(t, httpbin+dataplanes+allowWeb, func(in *Input) { in.Mode = Report })
		visible(t, m, "web backend", web, backend)
		if s := m.Status(nil, false); s.Enforced ||
			!slices.Equal(s.Services[0].DeniedWorkloads, []string{"default/backend"}) {
			t.Errorf("report: %+v", s)
		}
	})
}

func TestEgress(t *testing.T) {
	t.Run("K20", func(t *testing.T) {
		m := compile(t, regions, viaEgress)
		sees(t, m, "httpbin", web, "a@10.1.0.1")
		passes(t, m, 0, map[string]bool{webID: true})
		passes(t, m, 1, map[string]bool{webID: false})
	})
	t.Run("K25", func(t *testing.T) {
		m := compile(t, httpbin+dataplanes, viaEgress)
		sees(t, m, "httpbin", web, "httpbin@10.1.0.1")
		passes(t, m, 0, map[string]bool{webID: false, backendID: false})
	})
	t.Run("K26", func(t *testing.T) {
		passes(t, compile(t, httpbin+dataplanes+allowWeb, viaEgress), 0,
			map[string]bool{webID: true, backendID: false, "other/ns/default/sa/web": false})
	})
	t.Run("K27", func(t *testing.T) {
		for _, spec := range []string{rules("deny: [" + id("Exact", webID) + "]"),
			"from: [{targetRef: {kind: Mesh}, default: {action: Deny}}]"} {
			text := httpbin + es("db", "S: db") + dataplanes + allowAll +
				mtp("m", "targetRef: {kind: MeshService, name: httpbin}, "+spec)
			passes(t, compile(t, text, viaEgress), 0, map[string]bool{webID: false})
			visible(t, compile(t, text), "", web)
			sees(t, compile(t, text), "db", web, "db@db.example")
		}
	})
	t.Run("K28", func(t *testing.T) {
		text := es("httpbin", "S: httpbin, kuma.io/zone: z2") + allowAll
		m := compile(t, text, viaEgress)
		sees(t, m, "httpbin", web, "httpbin@10.2.0.1")
		for zone, want := range map[string]int{"z1": 0, "z2": 1} {
			c := mesh.Client{Cluster: zone, Namespace: "kuma-system", ServiceAccount: "egress"}
			if got := received(t, m, ServicePrefix+"httpbin").External.ServedBy(c); len(got) != want {
				t.Errorf("the egress of %s serves %d backends; want %d", zone, len(got), want)
			}
			if got := received(t, compile(t, text), ServicePrefix+"httpbin").For(c).Ports[0].Endpoints; len(got) != want {
				t.Errorf("without an egress, a client in %s has %d endpoints; want %d", zone, len(got), want)
			}
		}
	})
	t.Run("shared identity", func(t *testing.T) {
		v1 := client("shop", "web", "version", "v1")
		v2 := client("shop", "web", "version", "v2")
		m := compile(t, httpbin+tp("p", 1, "version: v1", "S: *"), viaEgress, func(in *Input) {
			in.Workloads = []Workload{{Client: v1}, {Client: v2}, {Client: web}}
		})
		passes(t, m, 0, map[string]bool{"td/ns/shop/sa/web": true, webID: false})
		sees(t, m, "httpbin", v1, "httpbin@10.1.0.1")
		sees(t, m, "httpbin", v2)
		if !m.UsesWorkloads || compile(t, regions, viaEgress).UsesWorkloads {
			t.Error("only sources with labels make the egress depend on pods")
		}
	})
}

func TestMeshTrafficPermission(t *testing.T) {
	with := func(t *testing.T, lists ...string) *Mesh {
		text := httpbin
		for i, one := range lists {
			text += mtp(string(rune('a'+i)), rules(one))
		}
		return compile(t, text, viaEgress)
	}
	decide := func(m *Mesh, c mesh.Client) mesh.AccessRule {
		x := m.Destinations[0].External
		return x.Decide(&x.Backends[0], c)
	}
	allowWeb := "allow: [" + id("Exact", webID) + "]"
	t.Run("P1", func(t *testing.T) {
		passes(t, with(t, allowWeb), 0, map[string]bool{webID: true, webID + "2": false, webID + "/x": false,
			backendID: false})
		visible(t, compile(t, httpbin+mtp("m", rules(allowWeb))), "web", web, backend)
	})
	t.Run("P2", func(t *testing.T) {
		for _, prefix := range []string{"td/ns/prod", "td/ns/prod/"} {
			passes(t, with(t, "allow: ["+id("Prefix", prefix)+"]"), 0,
				map[string]bool{"td/ns/prod/sa/a": true, "td/ns/prod": true, "td/ns/production/sa/a": false})
		}
	})
	t.Run("P3", func(t *testing.T) {
		no := "deny: [" + id("Exact", webID) + "]"
		yes := "allow: [" + id("Prefix", "td") + "]"
		for _, lists := range [][]string{{no, yes}, {yes, no}, {yes + ", " + no}} {
			passes(t, with(t, lists...), 0, map[string]bool{webID: false, backendID: true})
		}
	})
	t.Run("P4", func(t *testing.T) {
		m := with(t, "allowWithShadowDeny: ["+id("Exact", webID)+"], allow: ["+id("Prefix", "td")+"]")
		s := m.Status([]Workload{{Name: "web", Client: web}, {Name: "backend", Client: backend}}, false).Services[0]
		if s.Allowed != 2 || !slices.Equal(s.ShadowDenied, []string{"web"}) {
			t.Errorf("%+v", s)
		}
	})
	t.Run("P5", func(t *testing.T) {
		if r := decide(with(t, allowWeb), backend); !r.Deny || r.By != "default" {
			t.Errorf("%+v", r)
		}
	})
	t.Run("P6", func(t *testing.T) {
		for sni, want := range map[string]bool{"httpbin.mesh": true, "httpbin.external.mesh": true, "other.mesh": false} {
			both := strings.Replace(allowWeb, "{spiffeID", "{sni: {type: Exact, value: "+sni+"}, spiffeID", 1)
			passes(t, with(t, both), 0, map[string]bool{webID: want, backendID: false})
		}
		passes(t, with(t, "allow: [{sni: {type: Exact, value: httpbin.mesh}}]"), 0,
			map[string]bool{backendID: true, "other/a": false})
	})
	t.Run("P7", func(t *testing.T) {
		rejected(t, mtp("m", rules("allow: [{}]")), "spec.rules[0].default.allow[0]: must have spiffeID or sni")
	})
	t.Run("P8", func(t *testing.T) {
		passes(t, with(t, "allow: ["+id("Prefix", "td")+"]"), 0, map[string]bool{webID: true, "td.evil/ns/a/sa/b": false})
	})
	t.Run("P9", func(t *testing.T) { rejected(t, mtp("m", rules("")), "spec.rules[0].default: must have at least one") })
	t.Run("P10", func(t *testing.T) {
		rejected(t, mtp("m", rules("deny: [{sni: {type: Prefix, value: a}}]")),
			"spec.rules[0].default.deny[0].sni.type: must be Exact")
	})
}
