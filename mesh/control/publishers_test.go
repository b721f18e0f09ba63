package control

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestInvariant13NoClusterChangesAnothersDestinations fills the registry itself; the API server answers nothing.
func TestInvariant13NoClusterChangesAnothersDestinations(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(api.Close)
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(kubeconfig, fmt.Appendf(nil, `{current-context: c, clusters: [{name: c, cluster: {server: %q}}],
  contexts: [{name: c, context: {cluster: c}}]}`, api.URL), 0o600); err != nil {
		t.Fatal(err)
	}
	c, policies := startMesh(t, Config{Clusters: []ClusterConfig{{Name: "east"}, {Name: "west"}}},
		clusters.Config{Name: "east", Kubeconfig: kubeconfig}, clusters.Config{Name: "west", Kubeconfig: kubeconfig})
	policies.Ready("test")
	set := func(cluster, text string) {
		byKind := map[*registry.Kind][]*registry.Object{}
		for _, d := range pkitest.Must(yamldoc.Read([]byte(text))) {
			kind := registry.KindOf(c.registry.Kinds(), d)
			byKind[kind] = append(byKind[kind], registry.DecodeDocument(cluster, kind, d, "shop"))
		}
		for _, kind := range c.registry.Kinds() {
			c.registry.Replace(cluster, kind, byKind[kind])
		}
	}
	expect := func(cluster, want string) []byte {
		t.Helper()
		process.Eventually(t, process.Timeout, want, func() error {
			if got := describe(c.Publishers.of(cluster).table, mesh.Client{Cluster: cluster}); got != want {
				return fmt.Errorf("%s has %q", cluster, got)
			}
			return nil
		})
		data, _ := c.Publishers.ClusterResources()(cluster, false).Get("shop/cart")
		return data
	}
	const own = "80/http 10.1.0.1:8080 10.1.0.2:8080,mtls,unready"
	set("east", cartPod)
	set("west", cartService+cartPod)
	before := string(expect("west", own))
	set("east", `
{apiVersion: v1, kind: Service, spec: {clusterIP: None, ports: [{name: tcp, port: 80}, {name: tcp-b, port: 81}]},
 metadata: {name: cart, annotations: {alpha.istio.io/kubernetes-serviceaccounts: intruder}}}
---
{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: a},
 spec: {host: cart, trafficPolicy: {tls: {mode: DISABLE}}}}
`)
	expect("east", "80/tcpDISABLE 81/tcpDISABLE")
	set("west", cartService+cartPod+"{apiVersion: v1, kind: Service, metadata: {name: other}, spec: {clusterIP: 10.96.0.8}}")
	process.Eventually(t, process.Timeout, "west's table has caught up", func() error {
		if !c.Publishers.of("west").table.Has("shop/other") {
			return errors.New("it lacks the new Service")
		}
		return nil
	})
	if after := string(expect("west", own)); after != before {
		t.Errorf("west's destination was\n%s\nand is\n%s", before, after)
	}
}
