package e2e

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// headlessService takes a name, the IP families and their policy. Its endpoint is the pod server.
const headlessService = `
apiVersion: v1
kind: Service
metadata: {name: %[1]s, namespace: shop}
spec: {clusterIP: None, ipFamilies: [%[2]s], ipFamilyPolicy: %[3]s, ports: [{port: 8080}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: %[1]s, namespace: shop, labels: {kubernetes.io/service-name: %[1]s}}
addressType: IPv4
ports: [{name: "", port: 8080}]
endpoints: [{addresses: [192.0.2.2], targetRef: {kind: Pod, name: server}}]
`

func TestZtunnelResolvesOnlyAServicesIPFamilies(t *testing.T) {
	needZtunnel(t)
	t.Parallel()
	r := startAmbientReplicas(t, 1)
	a := r.startZtunnels(t, "ISTIO_META_DNS_CAPTURE=true", "IPV6_ENABLED=true")
	r.patchPod(t, "server", `{"status": {"podIPs": [{"ip": "192.0.2.2"}, {"ip": "2001:db8::2"}],
		"conditions": [{"type": "Ready", "status": "True"}]}}`, "status")
	resolver := &net.Resolver{PreferGo: true, Dial: func(_ context.Context, network, _ string) (net.Conn, error) {
		return a.pods[0].netns.Dial(network, "127.0.0.1:15053")
	}}
	for _, row := range []struct{ name, families, policy, want string }{
		{"both", "IPv4, IPv6", "RequireDualStack", "[192.0.2.2 2001:db8::2]"}, // first, to wait for the second address
		{"four", "IPv4", "SingleStack", "[192.0.2.2]"},
		{"six", "IPv6", "SingleStack", "[2001:db8::2]"},
	} {
		for text := range strings.SplitSeq(fmt.Sprintf(headlessService, row.name, row.families, row.policy), "---") {
			o := new(unstructured.Unstructured)
			check(t, yaml.Unmarshal([]byte(text), o))
			check(t, r.tryApply(t, o))
		}
		a.ztunnel.WaitFor(t, waitTimeout, "resolves "+row.name+" to "+row.want, func() error {
			got, err := resolver.LookupNetIP(t.Context(), "ip", row.name+".shop.svc.cluster.local.")
			if slices.SortFunc(got, netip.Addr.Compare); fmt.Sprint(got) != row.want {
				return fmt.Errorf("got %v and %v", got, err)
			}
			return nil
		})
	}
}
