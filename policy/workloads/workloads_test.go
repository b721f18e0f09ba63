package workloads

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

func readAll(t *testing.T, text string) (all []*Workload, errs []error) {
	t.Helper()
	docs, err := yamldoc.Read([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range docs {
		if !Known(d) {
			t.Fatalf("%s %s is not known", d.APIVersion, d.Kind)
		}
		w, err := Read(d, "f", "default")
		if err != nil {
			errs = append(errs, err)
			continue
		}
		all = append(all, w)
	}
	return all, errs
}

// TestRead checks that every kind yields the name, namespace, service account, labels and ports, and that per-pod names
// and labels are ignored.
func TestRead(t *testing.T) {
	const spec = "{serviceAccountName: sa, containers: [{ports: [{name: http-web, containerPort: 80}, {name: tcp, containerPort: 81}, {name: u, containerPort: 82, protocol: UDP}, {containerPort: 83}]}]}"
	const template = "{metadata: {labels: {app: x, pod-template-hash: h}}, spec: " + spec + "}"
	var text strings.Builder
	for _, kind := range []string{"apps/v1 Deployment", "apps/v1 StatefulSet", "apps/v1 DaemonSet", "apps/v1 ReplicaSet", "batch/v1 Job", "v1 ReplicationController"} {
		version, k, _ := strings.Cut(kind, " ")
		fmt.Fprintf(&text, "---\n{apiVersion: %s, kind: %s, metadata: {name: x, namespace: ns, labels: {not: these}}, spec: {template: %s}}\n", version, k, template)
	}
	fmt.Fprintf(&text, "---\n{apiVersion: batch/v1, kind: CronJob, metadata: {name: x, namespace: ns}, spec: {jobTemplate: {spec: {template: %s}}}}\n", template)
	fmt.Fprintf(&text, "---\n{apiVersion: v1, kind: Pod, metadata: {name: x-h-1, namespace: ns, labels: {app: x, pod-template-hash: h}, ownerReferences: [{kind: ReplicaSet, name: x-h}]}, spec: %s}\n", spec)
	fmt.Fprintf(&text, "---\n{apiVersion: v1, kind: Pod, metadata: {name: x-0, namespace: ns, labels: {app: x, statefulset.kubernetes.io/pod-name: x-0}, ownerReferences: [{kind: StatefulSet, name: x}]}, spec: %s}\n", spec)
	text.WriteString("---\n{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: x, namespace: ns, labels: {app: x}}, serviceAccount: sa, ports: [{port: 80, protocol: http}, {port: 81, protocol: tcp}, {port: 83}]}\n")
	all, errs := readAll(t, text.String())
	if len(errs) > 0 || len(all) != 10 {
		t.Fatalf("%d read; %v", len(all), errs)
	}
	for _, w := range all {
		if got := fmt.Sprintln(w, w.ServiceAccount, w.Labels, w.Ports); got != "ns/x sa map[app:x] [{80 http} {81 tcp} {83 }]\n" {
			t.Errorf("%s: %s", w.Source, got)
		}
		for port, want := range map[uint16]policy.Capability{80: policy.HTTP, 81: policy.TCP, 83: policy.HTTP, 9: policy.HTTP} {
			if got := w.Capability(port); got != want {
				t.Errorf("%s: port %d is %s", w.Source, port, got)
			}
		}
	}
	if joined := Join(all); len(joined) != 1 || len(joined[0].Ports) != 3 {
		t.Errorf("joined: %v", joined)
	}
	bare, _ := readAll(t, "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {}}")
	if got := fmt.Sprintln(bare[0], bare[0].ServiceAccount); got != "default/p default\n" {
		t.Errorf("a bare pod: %s", got)
	}
}

// The pods of one workload are merged, whichever source lists them.
func TestOfPod(t *testing.T) {
	for _, c := range []struct{ name, label, value, want string }{
		{"cart-6f7d8-x2x1z", "pod-template-hash", "6f7d8", "cart"},
		{"my-cart-6f7d8-x2x1z", "pod-template-hash", "6f7d8", "my-cart"},
		{"cart-0", "statefulset.kubernetes.io/pod-name", "cart-0", "cart"},
		{"node-agent-abcde", "controller-revision-hash", "h", "node-agent"},
		{"cart-6f7d8-x2x1z", "pod-template-hash", "other", "cart-6f7d8-x2x1z"},
		{"just-a-pod", "app", "x", "just-a-pod"},
		{"pod", "pod-template-hash", "x", "pod"},
	} {
		p := policy.Workload{Namespace: "shop", Name: c.name, Labels: map[string]string{c.label: c.value, "keep": "it"}}
		w := OfPod(p, "s")
		if w.Name != c.want || w.Labels["keep"] != "it" || (c.label != "app" && len(w.Labels) != 1) || len(p.Labels) != 2 {
			t.Errorf("%+v: %s %v", c, w.Name, w.Labels)
		}
	}
	alike := []*Workload{OfPod(policy.Workload{Namespace: "shop", Name: "a", ServiceAccount: "cart"}, ""), OfPod(policy.Workload{Namespace: "shop", Name: "b", ServiceAccount: "cart"}, "")}
	if w, err := NewIndex(alike).Find("shop/cart"); err != nil || w.Name != "a" {
		t.Errorf("pods that are alike: %v, %v", w, err)
	}
}

// TestGateways checks that Gateway API proxies are recognized by their pod labels or by a Workload's gateway field.
func TestGateways(t *testing.T) {
	all, errs := readAll(t, `
{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {gateway.networking.k8s.io/gateway-name: in, gateway.networking.k8s.io/gateway-class-name: istio}}, spec: {}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: w}, spec: {template: {metadata: {labels: {gateway.networking.k8s.io/gateway-name: way, gateway.istio.io/managed: istio.io-mesh-controller}}, spec: {}}}}
---
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: o, namespace: shop}, gateway: {name: g, class: c, waypoint: true, services: [{kind: Service, name: cart}]}}
`)
	if len(errs) > 0 {
		t.Fatal(errs)
	}
	var got []string
	for _, w := range all {
		got = append(got, fmt.Sprintf("%+v", *w.Gateway))
	}
	want := "{Name:in Class:istio Waypoint:false Services:[]} {Name:way Class: Waypoint:true Services:[]} {Name:g Class:c Waypoint:true Services:[Service /cart]}"
	if s := strings.Join(got, " "); s != want && s != strings.Replace(want, "[Service /cart]", "[{Group: Kind:Service Namespace: Name:cart}]", 1) {
		t.Errorf("got %s", s)
	}
}

// TestReadRefuses checks that errors name the invalid field.
func TestReadRefuses(t *testing.T) {
	const ours = "{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: x, namespace: ns}, "
	for text, want := range map[string]string{
		ours + "colour: red}":                                                      `unknown field "colour"`,
		ours + "ports: [{protocol: http}]}":                                        "ports[0].port is missing",
		ours + "ports: [{port: 80}, {port: 81, protocol: udp}]}":                   `ports[1].protocol is "udp"; it should be http or tcp`,
		ours + "ports: [{port: 99999}]}":                                           "ports[0].port should be a whole number from 0 to 65535",
		"{apiVersion: chancery.dev/v1, kind: Workload, metadata: {namespace: ns}}": "metadata.name is missing",
		"{apiVersion: v1, kind: Pod, metadata: {name: x}, spec: {containers: 3}}":  "spec.containers should be a list",
	} {
		if _, errs := readAll(t, text); len(errs) != 1 || !strings.Contains(errs[0].Error(), want) {
			t.Errorf("%s: got %v, want %s", text, errs, want)
		}
	}
}

// TestFind checks that Find looks up a workload by name, service account or app label, and rejects ambiguous, unknown
// and malformed names.
func TestFind(t *testing.T) {
	all, _ := readAll(t, `
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: cart-v1, namespace: shop, labels: {app: cart, version: v1}}, serviceAccount: cart}
---
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: cart-v2, namespace: shop, labels: {app: cart, version: v2}}, serviceAccount: cart}
---
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: web, namespace: shop, labels: {app: front}}, serviceAccount: web-account}
`)
	for name, want := range map[string]string{"shop/cart-v1": "shop/cart-v1", "shop/web": "shop/web", "shop/web-account": "shop/web", "shop/front": "shop/web"} {
		if w, err := NewIndex(all).Find(name); err != nil || w.String() != want {
			t.Errorf("%s: %v, %v", name, w, err)
		}
	}
	for name, want := range map[string]string{
		"shop/cart":  "is ambiguous: it matches shop/cart-v1 (f:2), shop/cart-v2 (f:4)",
		"shop/none":  "unknown workload shop/none; known workloads are shop/cart-v1 (f:2), shop/cart-v2 (f:4), shop/web (f:6)",
		"bank/vault": "; known workloads are",
		"cart":       "should be NAMESPACE/NAME",
		"a/b/c":      "should be NAMESPACE/NAME",
		"shop/":      "should be NAMESPACE/NAME",
	} {
		if _, err := NewIndex(all).Find(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", name, err, want)
		}
	}
	if _, err := NewIndex(nil).Find("a/b"); err == nil || !strings.Contains(err.Error(), "no workloads were loaded") {
		t.Errorf("without any: %v", err)
	}
	for _, bad := range []string{"shop/cart", "cart:80", "shop/cart:0", "shop/cart:99999", "shop/cart:http", "a/b/c:80"} {
		if _, _, err := ParsePort(bad); err == nil {
			t.Errorf("%s is taken", bad)
		}
	}
	if name, port, err := ParsePort("shop/machine:vm1:80"); err != nil || name != "shop/machine:vm1" || port != 80 {
		t.Errorf("a machine's workload: %s %d %v", name, port, err)
	}
	for s, want := range map[string]bool{
		"shop/cart": false, "shop/machine:vm1": false, "shop/machine:vm1:80": true, "shop/machine:80": true,
		"shop/cart:http": true,
	} {
		if HasPort(s) != want {
			t.Errorf("HasPort(%q) is not %v", s, want)
		}
	}
	if name, port, err := ParsePort("shop/cart:8080"); err != nil || name != "shop/cart" || port != 8080 {
		t.Errorf("%s %d %v", name, port, err)
	}
}

// TestGatewayOfServerPod checks that a pod from a server gets its gateway from its labels, as one from a file does.
func TestGatewayOfServerPod(t *testing.T) {
	w := OfPod(policy.Workload{Labels: map[string]string{"gateway.networking.k8s.io/gateway-name": "in"}}, "s")
	if w.Gateway == nil || w.Gateway.Name != "in" {
		t.Errorf("gateway: %+v", w.Gateway)
	}
}

func TestAReportedPodsPortsGoByNameOrNumber(t *testing.T) {
	names := map[string][]uint16{"tcp-db": {81}, "http": {3306}, "other": {82}}
	w := OfPod(policy.Workload{Pod: &policy.Pod{PortNames: names}}, "")
	for port, want := range map[uint16]string{
		81: "tcp false", 3306: "http false", 27017: "tcp false", 82: "http true", 83: "http true",
	} {
		if got := fmt.Sprint(w.Capability(port), " ", w.AssumesHTTP(port)); got != want {
			t.Errorf("port %d is %s; want %s", port, got, want)
		}
	}
}

func TestAgentsOfOneHostAreToldApart(t *testing.T) {
	var all []*Workload
	for _, account := range []string{"cart", "web"} {
		all = append(all, OfPod(policy.Workload{Namespace: "shop", Name: "vm", ServiceAccount: account}, ""))
	}
	const want = "shop/vm with service account cart, shop/vm with service account web; give"
	if _, err := NewIndex(all).Find("shop/vm"); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v; want %q", err, want)
	}
	if w, err := NewIndex(all).Find("shop/web"); w != all[1] {
		t.Errorf("got %v, %v", w, err)
	}
}
