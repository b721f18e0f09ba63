package kuma

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

func TestTagsOfWorkloads(t *testing.T) {
	const service = "---\n{apiVersion: v1, kind: Service, metadata: {name: front, namespace: shop}, " +
		"spec: {selector: {app: front}, ports: [{port: 80}, {port: 81}]}}\n"
	clients := []mesh.Client{
		client("shop", "a", "app", "front", "version", "v1"), client("shop", "b", "app", "front"), client("shop", "c"),
		// Its labels imitate the others.
		client("evil", "d", "app", "front", "version", "v1", serviceTag, "web", namespaceTag, "shop", accountTag, "a",
			"kuma.io/other", "x"),
	}
	for source, want := range map[string]string{
		"S: front_shop_svc_80": "a b", "S: front_shop_svc_81, version: v1": "a", "S: front_shop_svc_82": "",
		"S: front_shop_svc_80, app: other": "", "S: front_shop_svc_80, app: *": "a b", "S: c_shop_svc": "c", "S: web": "",
		"S: c_shop_svc, k8s.kuma.io/namespace: evil": "", "k8s.kuma.io/namespace: shop": "a b c", "version: v1": "a d",
		"k8s.kuma.io/service-account: a": "a", "k8s.kuma.io/service-name: front": "a b", "kuma.io/other: x": "",
		"kuma.io/zone: z1": "a b c d", "kuma.io/zone: z2": "", "S: __svc": "",
	} {
		t.Run(source, func(t *testing.T) {
			visible(t, compile(t, httpbin+service+dataplanes+tp("p", 1, source, "S: *")), want, clients...)
		})
	}
}

func TestCRDs(t *testing.T) {
	crd := func(kind, metadata, spec string) string {
		return fmt.Sprintf("---\n{apiVersion: kuma.io/v1alpha1, kind: %s, mesh: default, metadata: {%s}, spec: {%s}}\n",
			kind, metadata, spec)
	}
	permit := func(name string, day int) string {
		return crd("TrafficPermission", fmt.Sprintf("name: %s, creationTimestamp: '2026-01-0%dT00:00:00Z'", name, day),
			"sources: [{match: {kuma.io/service: "+name+"_default_svc}}], destinations: [{match: {kuma.io/service: httpbin}}]")
	}
	text := crd("ExternalService", "name: httpbin",
		"tags: {kuma.io/service: httpbin}, networking: {address: 'httpbin.example:80'}") +
		permit("backend", 1) + permit("web", 2)
	visible(t, compile(t, text), "web", web, backend)
	everyone := "from: [{targetRef: {kind: Mesh}, default: {action: Allow}}]"
	visible(t, compile(t, text+crd("MeshTrafficPermission", "name: m, namespace: kuma-system", everyone)),
		"web backend", web, backend)
	m := compile(t, text+crd("MeshTrafficPermission", "name: m, namespace: default", everyone))
	visible(t, m, "web", web, backend)
	want := []string{
		"TrafficPermission backend has no effect: TrafficPermission web decides for ExternalService httpbin, " +
			"and permissions are not combined",
		"MeshTrafficPermission default/m is ignored: it is not in the namespace kuma-system",
	}
	if got := m.Status(nil, false).Warnings; !slices.Equal(got, want) {
		t.Errorf("warnings: %q", got)
	}
}

func TestUnknownSourcesAreReported(t *testing.T) {
	m := compile(t, httpbin+dataplanes+tp("p", 1, "S: web | S: ghost | S: a_b_svc | S: * | team: x", "S: *"))
	if !slices.Equal(m.Unknown, []string{"ghost"}) {
		t.Errorf("unknown: %v", m.Unknown)
	}
}

func TestDataplanesOfClustersAreIgnored(t *testing.T) {
	visible(t, compile(t, dataplanes+httpbin+allowWeb, func(in *Input) { in.Objects[0].Cluster = "z1" }), "", web)
}

func TestLastEntryOfMostSpecificPolicyWins(t *testing.T) {
	entry := func(ref, action string) string {
		return "{targetRef: {" + ref + "}, default: {action: " + action + "}}"
	}
	general := mtp("a", "from: ["+entry("kind: Mesh", "Allow")+", "+entry("kind: MeshService, name: web", "Deny")+"]")
	visible(t, compile(t, httpbin+dataplanes+general), "backend", web, backend)
	specific := mtp("z", "targetRef: {kind: MeshService, name: httpbin}, from: ["+
		entry("kind: MeshSubset, tags: {team: front}", "Allow")+"]")
	visible(t, compile(t, httpbin+dataplanes+general+specific), "web backend", web, backend)
}

func TestAllLocalTrustDomainsMatch(t *testing.T) {
	both := func(in *Input) { in.TrustDomains = []string{"new", "td"} }
	for _, text := range []string{allowWeb, mtp("m", rules("allow: ["+id("Exact", webID)+"]"))} {
		passes(t, compile(t, httpbin+dataplanes+text, viaEgress, both), 0,
			map[string]bool{webID: true, "new/ns/default/sa/web": true, "other/ns/default/sa/web": false})
	}
}

func TestErrorsNameTheField(t *testing.T) {
	external := func(networking string) string {
		return "{type: ExternalService, name: e, tags: {kuma.io/service: e}, networking: {" + networking + "}}"
	}
	tls := func(fields string) string { return external("address: 'a:1', tls: {enabled: true, " + fields + "}") }
	for text, want := range map[string]string{
		external("address: a"):                                 "networking.address: must be HOST:PORT",
		external("address: 'a:70000'"):                         "networking.address: must be HOST:PORT",
		external("address: '0.0.0.0:1'"):                       "networking.address: the host",
		external("address: 'a b:1'"):                           "networking.address: the host",
		external("adress: 'a:1'"):                              `unknown field "networking.adress"`,
		tls("caCert: {inline: '-----BEGIN CERTIFICATE-----'}"): "networking.tls.caCert.inline: is not base64",
		tls("caCert: {inline: eA==, file: /a}"):                "networking.tls.caCert: must have exactly one of",
		tls("caCert: {inlineString: x}"):                       "networking.tls.caCert: has no PEM certificate",
		es("e", "S: e, version: 1.10"):                         "has a number as its value; quote it",
		mtp("m", "targetRef: {kind: Mesh, name: a}"):           "spec.targetRef.name: is not allowed",
		es("e", "a: b"):                                        "tags: must have the tag kuma.io/service",
		es("e", "S: *"):                                        "tags[kuma.io/service]: invalid value",
		es("e", "S: e, P: udp"):                                "tags[kuma.io/protocol]: must be tcp",
		es("e", "S: [e]"):                                      "tags: tag",
		es("E", "S: e"):                                        "name: must be",
		mtp("m", "targetRef: {kind: X}"):                       "spec.targetRef.kind: must be one of",
		mtp("m", rules("deny: ["+id("Exact", "a b")+"]")):      "spec.rules[0].default.deny[0].spiffeID.value",
		"{type: Dataplane, name: d}":                           "networking: is required",
		"{apiVersion: kuma.io/v1alpha1, kind: TrafficPermission, metadata: {name: p}}":           "spec: is required",
		"{apiVersion: kuma.io/v1alpha1, kind: TrafficPermission, metadata: {name: p}, spec: {}}": "spec.sources: must have",
		"{apiVersion: kuma.io/v2, kind: TrafficPermission, metadata: {name: p}, spec: {}}":       "apiVersion: is",
	} {
		rejected(t, text, want)
	}
	o := parse(t, tls("clientCert: {file: /a}, clientKey: {inlineString: hunter2}"))[0]
	if got := fmt.Sprint(o.Warnings); !strings.Contains(got, "networking.tls.clientKey") ||
		strings.Contains(got, "hunter2") {
		t.Errorf("inline key: %s", got)
	}
}

func TestDiff(t *testing.T) {
	was := compile(t, httpbin+dataplanes+tp("b", 1, "S: backend", "S: httpbin"))
	is := compile(t, httpbin+dataplanes+tp("b", 1, "S: backend", "S: httpbin")+allowWeb)
	all := is.Dataplanes(nil)
	want := []Change{
		{Loses, "default/backend", "httpbin", "TrafficPermission b", "TrafficPermission web"},
		{Gains, "default/web", "httpbin", "TrafficPermission b", "TrafficPermission web"},
	}
	if got := Diff(was, is, all, all); !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
}

func TestAppliedPermissionsGetCreationTimes(t *testing.T) {
	permit := func(name, created string) string {
		return "---\n{apiVersion: kuma.io/v1alpha1, kind: TrafficPermission, metadata: {name: " + name + created +
			"}, spec: " +
			"{sources: [{match: {kuma.io/service: " + name + "}}], destinations: [{match: {kuma.io/service: httpbin}}]}}\n"
	}
	existing := parse(t, permit("backend", ", creationTimestamp: '2026-01-01T00:00:00Z'"))
	existing[0].Cluster = "z1"
	m := compile(t, httpbin+dataplanes+permit("backend", "")+permit("web", ""), func(in *Input) {
		in.Objects = Applied(existing, in.Objects, existing[0].Created.AddDate(0, 0, 1))
	})
	visible(t, m, "web", web, backend)
}

func TestOnlyADenialForTheWholeMeshHasAScopeWarning(t *testing.T) {
	const anyone = "from: [{targetRef: {kind: Mesh}, default: {action: "
	for spec, want := range map[string]int{
		anyone + "Deny}}]":  1,
		anyone + "Allow}}]": 0,
		"targetRef: {kind: MeshService, name: pay}, " + anyone + "Deny}}]":               0,
		`rules: [{default: {deny: [{spiffeID: {type: Prefix, value: "spiffe://td"}}]}}]`: 1,
	} {
		o := parse(t, "{type: MeshTrafficPermission, name: p, spec: {"+spec+"}}")[0]
		if got := ScopeWarnings(o); len(got) != want || o.Errors != nil {
			t.Errorf("%s: %v, %v", spec, got, o.Errors)
		}
	}
}
