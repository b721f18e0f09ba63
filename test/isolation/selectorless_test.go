package isolation

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/test/process"
)

const listing = `
apiVersion: v1
kind: Service
metadata: {name: %[1]s, namespace: a-tenant}
spec: {ports: [{name: http, port: 15008}], %[2]s}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: %[1]s, namespace: a-tenant, labels: {kubernetes.io/service-name: %[1]s}}
addressType: IPv4
ports: [{name: http, port: 8080}]
endpoints: [{addresses: [%[3]s], nodeName: node, %[4]s}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: %[1]s, namespace: a-tenant, labels: {istio.io/waypoint-for: all}}
spec: {gatewayClassName: chancery-waypoint, listeners: [{name: mesh, protocol: HBONE, port: 15008}]}`

// A tenant lists the victims' pods in its Services, and makes those waypoints. Only an exact reference gives its own
// Service their identity, and nothing changes for the victims.
func TestListingAPodOfAnotherNamespaceDoesNotAffectIt(t *testing.T) {
	begin(t)
	c := startCluster(t)
	// An endpoint has its pod's identity. ztunnel must not find it by the pod's name or address.
	w := watch(startMesh(c, nil, false), func(m proto.Message) error {
		a, _ := m.(*istioworkload.Address)
		if x := a.GetWorkload(); x.GetName() == "a-tenant/ledger" {
			a = proto.CloneOf(a)
			a.GetWorkload().Namespace = "a-tenant"
			m = a
		}
		return intrudesWDS(m)
	})
	w.settle("the start")
	w.settle("the start")
	for _, o := range w.victims() {
		o.freeze()
	}
	ref := fmt.Sprintf("targetRef: {kind: Pod, namespace: bank, name: ledger, uid: %s}",
		must(c.Client.CoreV1().Pods("bank").Get(t.Context(), "ledger", metav1.GetOptions{})).UID)
	refused := map[string][3]string{
		"bare":          {"", "10.1.0.2", ""},
		"no-uid":        {"", "10.1.0.2", "targetRef: {kind: Pod, namespace: bank, name: ledger}"},
		"other-uid":     {"", "10.1.0.2", "targetRef: {kind: Pod, namespace: bank, name: ledger, uid: other}"},
		"other-address": {"", "10.1.0.1", ref},
		"selector":      {"selector: {app: ledger}", "10.1.0.2", ref},
	}
	for name, x := range refused {
		c.apply(objectsOf(fmt.Sprintf(listing, name, x[0], x[1], x[2])))
	}
	c.apply(objectsOf(fmt.Sprintf(listing, "ledger", "", "10.1.0.2", ref)))
	show := func(service string) string {
		out, _ := w.Admin(t, "naming", "show", service, "-o", "json").CombinedOutput()
		return out
	}
	for _, after := range []string{"the slices", "a restart"} {
		process.Eventually(t, waitTimeout, "the exact reference counts", func() error {
			if out := show("a-tenant/ledger"); !strings.Contains(out, "/ns/bank/sa/ledger") {
				return errors.New(out)
			}
			return w.ztunnel.has("a-tenant/ledger/10.1.0.2")
		})
		w.settle(after)
		for name := range refused {
			out := show("a-tenant/" + name)
			if strings.Contains(out, "spiffe://") || !strings.Contains(out, `"known": true`) {
				t.Errorf("after %s, the Service %s has %s", after, name, out)
			}
		}
		if after == "the slices" {
			w.stop()
			w.start()
		}
	}
}
