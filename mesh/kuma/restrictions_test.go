package kuma

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

var openMesh = mtp("open", "from: [{targetRef: {kind: Mesh}, default: {action: Allow}}]")

// denying returns a policy that denies a source, and prevails over openMesh.
func denying(source string) string {
	return mtp("deny", "from: [{targetRef: {"+source+"}, default: {action: Deny}}]")
}

func service(namespace, name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {%s}}\n",
		name, namespace, spec)
}

func workloads(all ...Workload) func(*Input) { return func(in *Input) { in.Workloads = all } }

func TestDenyMatchesAtLeastWhatKumasDoes(t *testing.T) {
	front := client("shop", "front", "app", "front", "kuma.io/own", "x")
	job := client("shop", "job")
	two := client("default", "two")
	others := httpbin + dataplanes + openMesh + dp("two", "S: a, version: v1 | S: b, version: v2") +
		service("shop", "front", "selector: {app: front}, ports: [{port: 80}]") +
		service("shop", "admin", "selector: {app: front}, ports: [{port: 81}]")
	known := workloads(Workload{Client: front, Aliases: []string{"store"}},
		Workload{Client: job, Aliases: []string{"batch-29000000"}, Unlabeled: true})
	for source, denied := range map[string][]mesh.Client{
		"kind: MeshService, name: store_shop_svc":                                                  {front},
		"kind: MeshService, name: batch_shop_svc":                                                  {job},
		"kind: MeshService, name: store_other_svc":                                                 nil,
		"kind: MeshService, name: front, namespace: shop":                                          {front},
		"kind: MeshService, name: web, sectionName: http":                                          {web},
		"kind: MeshService, labels: {kuma.io/display-name: front}":                                 {front},
		"kind: MeshSubset, tags: {kuma.io/service: web}, proxyTypes: [Gateway]":                    {web},
		"kind: MeshSubset, tags: {kuma.io/own: x}":                                                 {front},
		"kind: MeshSubset, tags: {app: front, kuma.io/protocol: http}":                             {front},
		"kind: MeshSubset, tags: {app: front, topology.kubernetes.io/zone: a}":                     {front},
		"kind: MeshServiceSubset, name: a, tags: {version: v2}":                                    {two},
		"kind: MeshServiceSubset, name: web":                                                       {web},
		"kind: MeshServiceSubset, name: front_shop_svc_80, tags: {k8s.kuma.io/service-port: '81'}": {front},
		"kind: MeshSubset": {front, job, web, two},
	} {
		t.Run(source, func(t *testing.T) {
			direct := compile(t, others+denying(source), known)
			through := compile(t, others+denying(source), known, viaEgress)
			for _, c := range []mesh.Client{front, job, web, two} {
				want := !slices.ContainsFunc(denied, func(d mesh.Client) bool { return d.ID("") == c.ID("") })
				if reaches(direct, c) != want {
					t.Errorf("%s: want allowed: %v", c.ServiceAccount, want)
				}
				passes(t, through, 0, map[string]bool{strings.TrimPrefix(c.ID("td"), everyone): want})
			}
		})
	}
	if m := compile(t, others+denying("kind: MeshService, name: ghost_shop_svc"), known); !m.UsesWorkloads ||
		!slices.Equal(m.Unknown, []string{"ghost_shop_svc"}) {
		t.Errorf("a Deny of an unknown controller must be reported, and follow the pods: %v", m.Unknown)
	}
}

func TestDenyPrefixEndsAnywhere(t *testing.T) {
	job := client("shop", "job-7")
	other := client("bank", "a")
	for _, prefix := range []string{"td/ns/shop/sa/job-", "td/ns/sh", "td/ns/shop/s", "td/ns/shop", "td/n", "t", "td"} {
		text := httpbin + mtp("m", rules("allow: ["+id("Prefix", "td")+"], deny: ["+id("Prefix", prefix)+"]"))
		want := map[string]bool{"td/ns/shop/sa/job-7": false, "td/ns/bank/sa/a": len(prefix) > len("td/ns/")}
		passes(t, compile(t, text), 0, want)
		if m := compile(t, text); reaches(m, job) || reaches(m, other) != want["td/ns/bank/sa/a"] {
			t.Errorf("%s: the clients' proxies disagree with the egress", prefix)
		}
	}
}

func TestDenyWinsAcrossForms(t *testing.T) {
	text := httpbin + dataplanes + mtp("m", rules("allow: ["+id("Prefix", "td")+"]"))
	visible(t, compile(t, text+denying("kind: MeshService, name: web")), "backend", web, backend)
	passes(t, compile(t, httpbin+mtp("m", rules("allow: ["+id("Prefix", "partner")+"], "+
		"deny: [{sni: {type: Exact, value: httpbin.mesh}}]"))), 0, map[string]bool{"partner/a": false})
}

func TestSecondObjectOfANameKeepsItsRestrictions(t *testing.T) {
	text := httpbin + dataplanes + openMesh
	second := strings.Replace(denying("kind: MeshService, name: web"), "name: deny, spec: {",
		"name: open, spec: {targetRef: {kind: MeshService, name: httpbin}, ", 1)
	visible(t, compile(t, text+second), "backend", web, backend)
	visible(t, compile(t, text+openMesh), "web backend", web, backend)
	visible(t, compile(t, httpbin+dataplanes+allowAll+tp("all", 1, "S: web", "S: httpbin")), "", web, backend)
	visible(t, compile(t, httpbin+dataplanes+allowAll+tp("all", 2, "S: *", "S: *")), "web backend", web, backend)
}

func TestPoliciesForTheEgress(t *testing.T) {
	others := httpbin + dataplanes + allowAll + service("kuma-system", "egress", "ports: [{name: ze, port: 10002}]")
	pod := Workload{Client: client("kuma-system", "egress", "app", "ze"), Aliases: []string{"egress-1"}}
	const applies, ignored, closes = "web", "web backend", ""
	for ref, want := range map[string]string{
		"name: egress": applies, "name: egress-1": applies, "labels: {app: ze}": applies, "sectionName: ze": applies,
		"labels: {kuma.io/listener-zoneegress: enabled}": applies, "labels: {kuma.io/workload: egress}": applies,
		"labels: {app: ''}": ignored, "labels: {tier: ''}": applies,
		"name: web": ignored, "namespace: shop": ignored, "labels: {app: web, kuma.io/zone: z1}": ignored,
		"labels: {kuma.io/display-name: web}": ignored, "sectionName: other": closes, "labels: {kuma.io/zone: z1}": closes,
	} {
		m := compile(t, others+mtp("m", "targetRef: {kind: Dataplane, "+ref+"}, "+rules("allow: ["+id("Exact", webID)+"]")),
			viaEgress, workloads(pod))
		t.Run(ref, func(t *testing.T) {
			passes(t, m, 0, map[string]bool{webID: want != closes, backendID: want == ignored})
		})
	}
}

func TestInvalidObjectsCloseTheirTargets(t *testing.T) {
	const (
		toHttpbin = "targetRef: {kind: MeshService, name: httpbin}, "
		crd       = "---\n{apiVersion: kuma.io/v1alpha1, kind: MeshTrafficPermission, metadata: {name: m, %s}, spec: {%s}}\n"
		typo      = "from: [{targetRef: {kind: Mesh}, default: {acton: Deny}}]"
	)
	huge := "from: [" + strings.Repeat("{},", maxValues/2) + "]"
	permit := func(rest string) string { return "---\n{type: TrafficPermission, name: p, " + rest + "}\n" }
	for _, c := range []struct{ name, open, invalid, want string }{
		{"typo in a Deny", openMesh, mtp("m", toHttpbin+typo), "db"},
		{"over a TrafficPermission", allowAll, mtp("m", toHttpbin+typo), "db"},
		{"unknown action", openMesh, mtp("m", toHttpbin+"from: [{targetRef: {kind: Mesh}, default: {action: deny}}]"), "db"},
		{"typo in the target", openMesh, mtp("m", "targetRef: {kind: MeshService, name: httpbin, x: y}, "+typo), "db"},
		{"unreadable target", openMesh, mtp("m", "targetref: {kind: MeshService, name: httpbin}, "+typo), ""},
		{"only allows", openMesh, mtp("m", toHttpbin+rules("allow: ["+id("Exact", "a b")+"]")), "httpbin db"},
		{"only allows, but narrows", allowAll, mtp("m", toHttpbin+rules("allow: ["+id("Exact", "a b")+"]")), "db"},
		{"too large", openMesh, mtp("m", huge), ""},
		{"misplaced field", openMesh, strings.Replace(denying("kind: Mesh"), "spec:", "lables: {}, spec:", 1), ""},
		{"system namespace", openMesh, fmt.Sprintf(crd, "namespace: kuma-system", typo), ""},
		{"tenant", openMesh, fmt.Sprintf(crd, "namespace: shop", typo), "httpbin db"},
		{"large, of a tenant", openMesh, fmt.Sprintf(crd, "namespace: shop", huge), "httpbin db"},
		{"dry run", openMesh,
			fmt.Sprintf(crd, "namespace: kuma-system, labels: {kuma.io/effect: shadow}", typo), "httpbin db"},
		{"other mesh", openMesh, fmt.Sprintf(crd, "namespace: kuma-system, labels: {kuma.io/mesh: b}", typo), "httpbin db"},
		{"typo in sources", allowAll, permit("source: [], destinations: [{match: {kuma.io/service: httpbin}}]"), "db"},
		{"less specific", tp("db", 1, "S: *", "S: db"), permit("destinations: [{match: {kuma.io/service: '*'}}]"), "db"},
		{"invalid destination", allowAll + allowWeb,
			permit("destinations: [{match: {kuma.io/service: httpbin, a: []}}]"), "db"},
		{"no destination", allowAll + allowWeb, permit("destination: []"), ""},
		{"Dataplane", openMesh + denying("kind: MeshService, name: x"),
			"---\n{type: Dataplane, name: d, labels: {kuma.io/workload: web}, networking: {inbound: [{tag: {}}]}}\n", ""},
		{"Service", openMesh + denying("kind: MeshService, name: a_default_svc_80"),
			service("default", "a", "ports: 80"), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if o := parse(t, c.invalid)[0]; o.Errors == nil || len(jsonText(t, o.Value)) > 1000 {
				t.Fatalf("it must be invalid, and its stand-in small: %v", o.Errors)
			}
			m := compileAny(t, httpbin+es("db", "S: db")+dataplanes+c.open+c.invalid)
			var got []string
			for _, name := range []string{"httpbin", "db"} {
				d := received(t, m, ServicePrefix+name)
				if len(d.For(web).Ports[0].Endpoints) > 0 {
					got = append(got, name)
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("web reaches %v; want %q", got, c.want)
			}
		})
	}
}

func TestClosedExternalServiceKeepsItsListeners(t *testing.T) {
	const tls = "address: 'pay.example:443', tls: "
	for networking, want := range map[string]string{
		tls + "{enable: true}":                             "[443]",
		tls + "{enabled: true, caCert: {file: s}}":         "[443]",
		tls + "{enabled: true, caCert: {inline: '!'}}":     "[443]",
		tls + "{enabled: true, caCert: {file: /dev/fd/1}}": "[443]",
		tls + "{enabled: true, clientCert: {file: /a}}":    "[443]",
		"address: pay.example":                             "[80 443]",
		"address: 'https://pay.example:8443/v1'":           "[8443]",
	} {
		text := allowAll + "---\n{type: ExternalService, name: pay, tags: {kuma.io/service: pay}, networking: {" +
			networking + "}}\n"
		for _, edit := range []func(*Input){viaEgress, func(in *Input) { in.Mode = Report }} {
			m := compileAny(t, text, edit)
			var ports []uint16
			for _, p := range received(t, m, HostPrefix+"pay.example").Ports {
				ports = append(ports, p.Number)
			}
			if fmt.Sprint(ports) != want || reaches(m, web) || received(t, m, ServicePrefix+"pay").External.Backends != nil ||
				!strings.Contains(fmt.Sprint(m.Overview(false).Warnings), "pay is invalid or unsupported") {
				t.Errorf("%s: ports %v, want %s; reachable: %v", networking, ports, want, reaches(m, web))
			}
		}
	}
}

func TestUnsupportedTLSReplacesAPlaintextVersion(t *testing.T) {
	r := registry.New([]string{registry.Files}, Kinds...)
	r.ReplaceFiles(parse(t, httpbin))
	r.ReplaceFiles(parse(t, strings.Replace(httpbin, ":80'", ":80', tls: {enabled: true, caCert: {file: s}}", 1)))
	m := compile(t, allowAll, func(in *Input) { in.Objects = append(in.Objects, r.List(ExternalServices)...) })
	visible(t, m, "", web)
}

func TestAcceptsWhatKumaAccepts(t *testing.T) {
	for _, text := range []string{
		strings.Replace(httpbin, ":80'", ":80', tls: {enabled: true, server_name: a, ca_cert: {file: /ca}}", 1),
		tp("p", 1, "path: a/b", "S: *"), tp(strings.Repeat("a", 253), 1, "S: a", "S: *"),
		mtp("m", rules("allow: ["+id("Exact", "td")+"]")),
		"{type: Dataplane, name: d, networking: {address: 10.0.0.1, transparent_proxying: {redirect_port_inbound: 1}}}",
		"{type: Dataplane, name: d, networking: {inbound: [{port: 80}]}}",
	} {
		if o := parse(t, text)[0]; o.Errors != nil || o.Warnings != nil {
			t.Errorf("%s: %v %v", text, o.Errors, o.Warnings)
		}
	}
	if got := fmt.Sprint(parse(t, tp("p", 1, "version: 1.0", "S: *"))[0].Warnings); !strings.Contains(got,
		`sources[0].match[version]: is not quoted, and is read as "1"`) {
		t.Errorf("warnings: %s", got)
	}
}
