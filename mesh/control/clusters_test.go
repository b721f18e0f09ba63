package control

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// TestRegistryFollowsAnAPIServer reads one real API server, which has no CRDs, as two clusters.
func TestRegistryFollowsAnAPIServer(t *testing.T) {
	s := apiserver.Start(t, "")
	var known []clusters.Config
	for _, name := range []string{"east", "west"} {
		known = append(known, clusters.Config{Name: name, Issuer: s.Issuer, Audiences: []string{"a"}, Kubeconfig: s.AdminKubeconfig})
	}
	c, policies := startMesh(t, Config{Clusters: []ClusterConfig{{Name: "east"}, {Name: "west"}}}, known...)
	policies.Ready("test")
	api := s.Client.CoreV1().RESTClient()
	create := func(path, manifest string) {
		t.Helper()
		err := api.Post().AbsPath(path).SetHeader("Content-Type", "application/yaml").Body([]byte(manifest)).Do(t.Context()).Error()
		if err != nil {
			t.Fatal(err)
		}
	}
	expect := func(cluster, want string) {
		t.Helper()
		process.Eventually(t, process.Timeout, want, func() error {
			if got := describe(c.Publishers.meshWide.table, mesh.Client{Cluster: cluster}); got != want {
				return fmt.Errorf("got %q (%v)", got, c.failures.list(0))
			}
			return nil
		})
	}
	create("/api/v1/namespaces", "{metadata: {name: shop}}")
	for _, account := range []string{"default", "cart"} {
		create("/api/v1/namespaces/shop/serviceaccounts", "{metadata: {name: "+account+"}}")
	}
	docs := strings.Split(strings.Replace(cartService, "clusterIP: 10.96.0.7, ", "", 1)+cartPod, "---")
	for i, path := range []string{
		"/api/v1/namespaces/shop/services", "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices",
		"/api/v1/namespaces/shop/pods", "/api/v1/namespaces/shop/pods",
	} {
		create(path, docs[i])
	}
	expect("east", "80/http 10.1.0.1:8080 10.1.0.2:8080,mtls,unready")
	expect("north", "80/http")
	if ids, _ := c.env.Naming.Source()("", "shop/cart"); len(ids) != 2 {
		t.Errorf("secure naming has %v; want both pods' accounts", ids)
	}
	err := api.Patch(types.MergePatchType).AbsPath("/api/v1/namespaces/shop/pods/old").
		Body([]byte(`{"metadata": {"labels": {"security.istio.io/tlsMode": "istio"}}}`)).Do(t.Context()).Error()
	if err != nil {
		t.Fatal(err)
	}
	expect("west", "80/http 10.1.0.1:8080,mtls 10.1.0.2:8080,mtls,unready")
	if err := api.Delete().AbsPath("/api/v1/namespaces/shop/services/cart").Do(t.Context()).Error(); err != nil {
		t.Fatal(err)
	}
	expect("east", "nothing")
	if failure := c.failures.list(0); len(failure) > 0 {
		t.Errorf("sources fail: %v", failure)
	}
}
