package dependents

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	v := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), v); err != nil {
		t.Fatal(err)
	}
	return v
}

func TestEachFeatureFindsItsUsers(t *testing.T) {
	const csi = "volumes: [{csi: {driver: csi.chancery.dev}}]"
	env := func(name, value string) string {
		return fmt.Sprintf("spec: {containers: [{env: [{name: %s, value: %q}]}]}", name, value)
	}
	projected := func(source string) string { return "spec: {volumes: [{projected: {sources: [{" + source + "}]}}]}" }
	pods := map[string]string{
		"plain":    "spec: {volumes: [{csi: {driver: other}}, {configMap: {name: other}}]}",
		"foreign":  env("CA_ADDR", "istiod.istio-system.svc:15012"),
		"other-ca": env("CA_ADDR", "chancery.other.svc:8443"),
		"own": "{metadata: {labels: {app.kubernetes.io/name: chancery-agent}}, " +
			"spec: {serviceAccountName: chancery-agent, volumes: [{hostPath: {path: /run/chancery}}]}}",
		"files":    "spec: {" + csi + "}",
		"injected": "spec: {initContainers: [{name: chancery-proxy}], " + csi + "}",
		"envoy":    "{metadata: {labels: {security.istio.io/tlsMode: istio}}, spec: {" + csi + "}}",
		"istio-sds": "{metadata: {labels: {security.istio.io/tlsMode: istio}, " +
			"annotations: {sidecar.istio.io/status: x}}, spec: {" + csi + "}}",
		"named":   "{metadata: {labels: {chancery.dev/dns-names: 'true'}}, spec: {" + csi + "}}",
		"broker":  "spec: {serviceAccountName: b, volumes: [{hostPath: {path: /run/chancery-broker/}}]}",
		"sidecar": projected("serviceAccountToken: {audience: chancery}"),
		"istio":   env("CA_ADDR", "chancery.ca.svc:8443"),
		"ztunnel": "spec: {serviceAccountName: ztunnel, containers: [{env: [" +
			"{name: XDS_ADDRESS, value: 'https://chancery.ca.svc:8443'}]}]}",
		"linkerd":     env("LINKERD2_PROXY_IDENTITY_SVC_ADDR", "chancery-linkerd.ca.svc.cluster.local.:8080"),
		"roots":       projected("configMap: {name: chancery-roots}"),
		"bundle":      projected("clusterTrustBundle: {path: a}"),
		"spire":       "spec: {volumes: [{csi: {driver: csi.spiffe.io}}]}",
		"certificate": projected("podCertificate: {signerName: a}"),
	}
	const clients, meshed = "broker envoy files injected istio istio-sds linkerd named sidecar", "envoy injected"
	const mounting = "broker envoy files injected istio-sds named spire"
	want := map[string]string{
		"the node agents": "broker envoy files injected istio-sds named", "proxy injection": "injected",
		"the proxies' configuration": meshed, "the ban on unknown addresses": meshed, "the services in files": meshed,
		"the enforcement of Kuma's permissions": meshed, "the mesh-wide DestinationRules of namespace root": meshed,
		"ztunnel's configuration": "ztunnel", "the node agent a/ztunnel": "ztunnel", "the broker a/b": "broker",
		"the services for Linkerd's proxies": "linkerd", "Linkerd's roots": "linkerd", "DNS names": "named",
		"Istio's roots and istiod's certificate": "istio", "the roots in ConfigMap chancery-roots": "roots",
		"the redirection of Linkerd's proxies": "linkerd",
		"ClusterTrustBundles":                  "bundle", "pod certificates": "certificate",
		"the CSI driver csi.spiffe.io": "spire", "the socket's name api.sock": mounting,
		"the IDs from ClusterSPIFFEIDs": mounting,
	}
	release := parse[Release](t, `
injects: true
external: true
agent: {spiffeDriver: true, config: {socketAliases: [api.sock], broker: {ids: ["spiffe://td/ns/a/sa/b"]}}}
server:
  clusters: [{name: own, nodeAgents: [a/ztunnel], clusterSPIFFEIDs: {}}, {name: west}]
  mesh: {passthrough: false, kuma: {mode: enforce}, files: [a], ztunnel: {}, rootNamespace: root}
  policy: {files: [a], meshConfig: a, providers: [{}]}
  linkerd: {listen: ":1", defaultPolicy: deny, proxyEnv: {a: b}}
  publishing: {configMaps: {}, istio: {}, linkerd: true, clusterTrustBundle: {}}
  signing: {podCertificates: {}, csrSigner: {}}
  jwt: {discovery: {}}
  dnsNames: {services: true}
  federation: [{}]
  siblings: [{}]
  machines: {}
  bundleEndpoint: {}
  certManager: {enabled: true, cluster: west}`)
	for _, f := range features {
		instances := f.in(release)
		if f.name == certificatesFeature { // a release issues for only one cluster
			instances = append(instances, f.in(parse[Release](t, "server: {certManager: {}}"))...)
		}
		if len(instances) != 1 || len(f.in(new(Release))) > 0 {
			t.Fatalf("%s: a full release has %q, and an empty one %q", f.name, instances, f.in(new(Release)))
		}
		if f.usedBy == nil {
			continue
		}
		var got []string
		for name, text := range pods {
			p := parse[corev1.Pod](t, text)
			r := []Removal{{feature: f, instance: instances[0]}}
			p.Namespace = "a"
			if countUser(r, &pod{p, "ca"}, false); r[0].pods.Workloads > 0 {
				got = append(got, name)
			}
		}
		users, ok := want[f.title(instances[0])]
		if slices.Sort(got); !ok {
			users = clients
		}
		if strings.Join(got, " ") != users {
			t.Errorf("%s is used by %v, want %s", f.title(instances[0]), got, users)
		}
	}
}

func TestAgentPlacement(t *testing.T) {
	node := parse[corev1.Node](t, `{metadata: {name: n1, labels: {pool: a}}, spec: {taints: [
 {key: gpu, value: "1", effect: NoSchedule}, {key: soft, effect: PreferNoSchedule},
 {key: node.kubernetes.io/unschedulable, effect: NoSchedule}]}}`)
	const all = "tolerations: [{operator: Exists}], "
	terms := func(list string) string {
		return all +
			"nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [" + list + "]}}"
	}
	for agent, want := range map[string]bool{
		all: true, "": false, all + "nodeSelector: {pool: a}": true, all + "nodeSelector: {pool: b}": false,
		`tolerations: [{key: gpu, value: "1"}]`: true, `tolerations: [{key: gpu, value: "2"}]`: false,
		"tolerations: [{operator: Exists, effect: NoExecute}]": false,
		terms("{}"): false,
		terms("{matchExpressions: [{key: pool, operator: NotIn, values: [a]}]}"):       false,
		terms("{matchExpressions: [{key: pool, operator: Typo}]}"):                     false,
		terms("{matchFields: [{key: metadata.name, operator: In, values: [n2]}]}"):     false,
		terms("{}, {matchFields: [{key: metadata.name, operator: In, values: [n1]}]}"): true,
	} {
		if got := parse[Agent](t, "{"+agent+"}").runsOn(node); got != want {
			t.Errorf("%s: got %t", agent, got)
		}
	}
}

func TestManyPodsAreCounted(t *testing.T) {
	var s Pods
	for range 7 {
		s.add(&pod{Pod: parse[corev1.Pod](t, "metadata: {namespace: a, name: b}")})
	}
	if got := s.String(); got != "7 pods: a/b, a/b, a/b and 4 more" {
		t.Error(got)
	}
}

func TestBadPlans(t *testing.T) {
	for _, text := range []string{"", "{}", "null", `{"namespace": "a", "target": 1}`} {
		if _, err := ParsePlan(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
