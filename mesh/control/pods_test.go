package control

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/mesh"
)

const proxyLabel = "labels: {app: a, security.istio.io/tlsMode: istio}"

// podYAML returns a pod whose service account has its name.
func podYAML(namespace, name, metadata, spec, status string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: %s, %s},
 spec: {serviceAccountName: %[1]s, %[4]s}, status: {%s}}`+"\n---\n", name, namespace, metadata, spec, status)
}

// expectPod checks what agents are sent for an address, without the common part of identities.
func (m *fileMesh) expectPod(ip, want string) {
	m.Helper()
	data, _ := m.table().encoded.Get(mesh.PodAddress{IP: netip.MustParseAddr(ip)}.Key())
	got := strings.NewReplacer(`"`, "", "spiffe://cluster.local/ns/", "", "{", "", "}", "").Replace(string(data))
	if got = strings.TrimPrefix(got, "pod:"); got != want {
		m.Errorf("%s is %q; want %q", ip, got, want)
	}
}

func TestOnlyAPodWithAProxyHasItsAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		in := func(year int) string { return fmt.Sprintf(`creationTimestamp: "%d-01-01T00:00:00Z", `, year) }
		const ready = `, conditions: [{type: Ready, status: "True"}]`
		m.write(podYAML("shop", "dual", proxyLabel, "", `podIPs: [{ip: 10.1.0.1}, {ip: "fd00::1"}]`) +
			podYAML("shop", "bare", "", "", "podIP: 10.1.0.2") +
			podYAML("shop", "host", proxyLabel, "hostNetwork: true", "podIP: 192.0.2.1") +
			podYAML("shop", "done", proxyLabel, "", "podIP: 10.1.0.3, phase: Succeeded"))
		m.expectPod("10.1.0.1", "ids:[shop/sa/dual]")
		m.expectPod("fd00::1", "ids:[shop/sa/dual]")
		m.expectPod("10.1.0.2", "reserved:true")
		for _, ip := range []string{"192.0.2.1", "10.1.0.3"} {
			m.expectPod(ip, "")
		}

		stale := podYAML("acme", "old", in(2020)+proxyLabel, "", "podIP: 10.1.0.1")
		m.write(stale)
		m.expectPod("10.1.0.1", "ids:[acme/sa/old]")
		m.expectPod("fd00::1", "")
		m.write(stale + podYAML("shop", "new", in(2021)+proxyLabel, "", "podIP: 10.1.0.1"))
		m.expectPod("10.1.0.1", "ids:[shop/sa/new]")
		m.write(stale + podYAML("shop", "bare", in(2019), "", "podIP: 10.1.0.1"+ready))
		m.expectPod("10.1.0.1", "reserved:true")
		m.write(podYAML("acme", "failed", in(2022)+proxyLabel, "", "podIP: 10.1.0.1, phase: Failed") +
			podYAML("shop", "new", in(2021)+proxyLabel, "", "podIP: 10.1.0.1"))
		m.expectPod("10.1.0.1", "ids:[shop/sa/new]")
		m.write("")
		m.expectPod("10.1.0.1", "")
	})
}

func TestPortsOfAPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		pod := func(annotations string) string {
			return podYAML("shop", "a", proxyLabel+", annotations: {"+annotations+"}", "", "podIP: 10.1.0.1")
		}
		service := func(namespace, name, protocol string, n int) string {
			return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s},
 spec: {clusterIP: 10.96.0.%d, ports: [{name: p, appProtocol: %s, port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: p, port: 5000}],
 metadata: {name: %[1]s, namespace: %[2]s, labels: {kubernetes.io/service-name: %[1]s}},
 endpoints: [{addresses: [10.1.0.1], targetRef: {kind: Pod, name: a}}]}
---
`, name, namespace, n, protocol)
		}
		const id, istio = "ids:[shop/sa/a]", `sidecar.istio.io/status: "{}", traffic.sidecar.istio.io/`
		db := service("shop", "cart", "tcp", 1)
		for _, step := range [][2]string{
			{pod("") + db, id + ",tcp:[5000]"},
			{pod("") + db + service("acme", "x", "http", 2), id + ",tcp:[5000]"},
			{pod("") + db + service("shop", "x", "http", 2), id},
			{pod("") + db + service("shop", "x", "tcp", 2), id + ",tcp:[5000]"},
			{pod("") + service("acme", "x", "tcp", 2), id},
			{pod(istio + `excludeInboundPorts: "81"`), id + ",except:[81,15090]"},
			{pod(istio + `includeInboundPorts: "81"`), id + ",plaintext:true,except:[81]"},
			{pod(`traffic.sidecar.istio.io/includeInboundPorts: "81"`), id},
			{pod(`chancery.dev/exclude-inbound-ports: "80, x"`), id},
			{pod(`chancery.dev/exclude-inbound-ports: "9090, 5000"`) + db, id + ",except:[5000,9090],tcp:[5000]"},
		} {
			m.write(step[0])
			m.expectPod("10.1.0.1", step[1])
		}
		if got := describe(m.table(), mesh.Client{}); got != "80/tcp 10.1.0.1:5000" {
			t.Errorf("through its Service, an excluded port is %q", got)
		}

		m.write(pod(`chancery.dev/exclude-inbound-ports: "9090"`))
		peer := func(namespace, mode, ports string) {
			m.setPolicies(fmt.Sprintf(`{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
 metadata: {name: a, namespace: %s},
 spec: {selector: {matchLabels: {app: a}}, mtls: {mode: %s}, portLevelMtls: {%s}}}`, namespace, mode, ports))
		}
		peer("acme", "DISABLE", "80: {mode: DISABLE}")
		m.expectPod("10.1.0.1", id+",except:[9090]")
		peer("shop", "STRICT", "80: {mode: DISABLE}, 81: {mode: PERMISSIVE}")
		m.expectPod("10.1.0.1", id+",except:[80,9090]")
		peer("shop", "DISABLE", "80: {mode: STRICT}, 9090: {mode: STRICT}")
		m.expectPod("10.1.0.1", id+",plaintext:true,except:[80]")

		for _, modes := range [][2]string{{"DISABLE", "STRICT"}, {"STRICT", "DISABLE"}} {
			port := func(i int) string { return fmt.Sprintf("%d: {mode: %s}", 10000+i, modes[1]) }
			peer("shop", modes[0], repeated(maxExceptions+20, port))
			r, _ := m.table().Get("pod:10.1.0.1")
			if data, _ := json.Marshal(r); len(data) > 600 || !r.Pod.MTLS(10000+maxExceptions+10) {
				t.Errorf("with many %s ports: %s", modes[1], data)
			}
		}
	})
}

func TestServiceCarriesWhatKubeProxyUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		endpoints := `{addresses: [10.2.0.1], nodeName: a},
 {addresses: [10.2.0.2], nodeName: b, conditions: {ready: false, serving: false}},
 {addresses: [10.2.0.2], nodeName: b, conditions: {ready: false, serving: true, terminating: true}},
 {addresses: [10.2.0.3], conditions: {ready: false, serving: false, terminating: true}}`
		for _, c := range [][3]string{
			{"10.96.1.1", "", "false false [ draining ]"},
			{"10.96.1.1", "sessionAffinity: ClientIP, internalTrafficPolicy: Local,", "true true [a bdraining (none)]"},
			{"None", "sessionAffinity: ClientIP, internalTrafficPolicy: Local,", "false false [  ]"},
		} {
			m.write(strings.Replace(tenantService("x", c[0], 1, endpoints), "spec: {", "spec: {"+c[1], 1))
			d := m.published("acme/x")
			var marks []string
			for _, e := range d.Ports[0].Endpoints {
				marks = append(marks, e.Node+map[bool]string{true: "draining"}[e.Draining])
			}
			if got := fmt.Sprint(d.Sticky, d.NodeLocal, marks); got != c[2] {
				t.Errorf("%s %s: got %q, want %q", c[0], c[1], got, c[2])
			}
		}
	})
}
