package isolation

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/test/process"
)

// globalService has a namespace, a name, a cluster IP and the addresses of two endpoints with a proxy.
const globalService = `
apiVersion: v1
kind: Service
metadata:
  name: %[2]s
  namespace: %[1]s
  labels: {istio.io/global: "true"}
  annotations:
    alpha.istio.io/kubernetes-serviceaccounts: remote
    alpha.istio.io/canonical-serviceaccounts: spiffe://cluster.local/ns/intruder/sa/intruder
spec: {clusterIP: %[3]s, ports: [{name: http, port: 80, targetPort: 8080}, {name: tcp, port: 81}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: %[2]s-proxied
  namespace: %[1]s
  labels: {kubernetes.io/service-name: %[2]s, security.istio.io/tlsMode: istio}
addressType: IPv4
ports: [{name: http, port: 8080}, {name: tcp, port: 8081}]
endpoints: [{addresses: [%[4]s]}, {addresses: [%[5]s]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: %[2]s-plaintext, namespace: %[1]s, labels: {kubernetes.io/service-name: %[2]s}}
addressType: IPv4
ports: [{name: http, port: 8080}]
endpoints: [{addresses: [10.2.0.99]}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: %[2]s, namespace: %[1]s}
spec: {host: %[2]s, trafficPolicy: {tls: {mode: DISABLE}}}`

// checkShared checks a resource for the proxies of east, where only heartbeat/shared is global.
func checkShared(m proto.Message) error {
	for _, word := range []string{"10.2.0.99", "10.2.0.7", "192.0.2.77", "intruder", "heartbeat/shared:81"} {
		if mentions(m, word) {
			return fmt.Errorf("has the other cluster's %s", word)
		}
	}
	if a, ok := m.(*endpointv3.ClusterLoadAssignment); ok && mentions(a, "heartbeat/shared") {
		if mentions(a, "10.1.0.2") || mentions(a, "plaintext") {
			return errors.New("has a local pod's address, or plaintext")
		}
	}
	return nil
}

func TestInvariant13ARemoteClusterAddsOnlyEndpoints(t *testing.T) {
	if !process.Full() {
		t.Skip("it takes two API servers and a minute; set CHANCERY_FULL=1")
	}
	begin(t)
	w, other := startTwoClusters(t, true)
	shared := observe(t, &observer{name: "web's ADS for the global Service", intrudes: checkShared},
		followExplicit(w.Path("web.sock"), append([]string{"heartbeat/shared:80", "bank/absent:80"}, victimPorts...)...))
	shared.mu.Lock()
	shared.baseline = map[string]proto.Message{} // so that every resource is checked
	shared.mu.Unlock()
	expect := func(words ...string) {
		t.Helper()
		process.Eventually(t, waitTimeout, "east has the remote endpoint", func() error { return shared.has(words...) })
		w.settle(words[0])
		other.check(shared.fault())
	}
	w.apply(objectsOf(`{apiVersion: v1, kind: Service, metadata: {name: shared, namespace: heartbeat,
 labels: {istio.io/global: "true"}}, spec: {clusterIP: 10.0.0.20, ports: [{name: http, port: 80}]}}`))

	// The Service ledger is local in east, and east has no Service absent.
	other.apply(objectsOf(fmt.Sprintf(globalService, "bank", "ledger", "10.0.0.31", "10.2.0.7", "10.1.0.3")))
	other.apply(objectsOf(fmt.Sprintf(globalService, "bank", "absent", "10.0.0.32", "10.2.0.7", "10.1.0.3")))
	other.apply(objectsOf(fmt.Sprintf(globalService, "heartbeat", "shared", "10.0.0.33", "10.2.0.1", "10.1.0.2")))
	expect("10.2.0.1", "spiffe://cluster.local/ns/heartbeat/sa/remote")
	other.apply(objectsOf(fmt.Sprintf(globalService, "heartbeat", "shared", "10.0.0.34", "10.2.0.2", "192.0.2.77")))
	expect("10.2.0.2")

	// A local endpoint that is no pod brings no identity, so secure naming offers those of all clusters.
	w.apply(objectsOf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: shared-host,
 namespace: heartbeat, labels: {kubernetes.io/service-name: shared, security.istio.io/tlsMode: istio}},
 ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.9.0.1]}]}`))
	expect("10.9.0.1")

	process.Eventually(t, waitTimeout, "the endpoint is saved", func() error {
		return exec.Command("grep", "-q", "10.2.0.2:", w.Path("mesh-global.json")).Run()
	})
	w.lose(other)
	expect("10.2.0.2")
}
