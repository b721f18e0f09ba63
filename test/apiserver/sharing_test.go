package apiserver

import (
	"os"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestMain(m *testing.M) { os.Exit(Run(m)) }

var leftovers = []struct{ path, name, rest string }{
	{"/api/v1/namespaces", "shop", `"spec": {}`},
	{"/api/v1/namespaces/shop/services", "web", `"spec": {"clusterIP": "10.0.0.9", "ports": [{"port": 80}]}`},
	{"/apis/rbac.authorization.k8s.io/v1/clusterroles", "reader", `"rules": []`},
	{"/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "things.example.org", `"spec": {
		"group": "example.org", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": [
		{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}`},
	{"/apis/example.org/v1/things", "one", `"apiVersion": "example.org/v1", "kind": "Thing"`},
}

// soil checks that the server has nothing of an earlier call, and then creates, changes and deletes objects.
func soil(t *testing.T, s *Server) {
	api := s.Client.RESTClient()
	for _, o := range leftovers {
		if err := api.Get().AbsPath(o.path, o.name).Do(t.Context()).Error(); !apierrors.IsNotFound(err) {
			t.Fatalf("getting %s/%s: %v", o.path, o.name, err)
		}
		body := []byte(`{"metadata": {"name": "` + o.name + `", "finalizers": ["example.org/f"]}, ` + o.rest + `}`)
		process.Eventually(t, process.Timeout, o.name+" is created", func() error {
			return api.Post().AbsPath(o.path).Body(body).Do(t.Context()).Error()
		})
	}
	namespaces := s.Client.CoreV1().Namespaces()
	namespace := pkitest.Must(namespaces.Get(t.Context(), "default", metav1.GetOptions{}))
	if namespace.Labels["used"] != "" {
		t.Error("the default namespace has kept its label")
	}
	namespace.Labels["used"] = "true"
	pkitest.Must(namespaces.Update(t.Context(), namespace, metav1.UpdateOptions{}))
	if err := s.Client.RbacV1().ClusterRoles().Delete(t.Context(), "view", metav1.DeleteOptions{}); err != nil {
		t.Error(err)
	}
}

func TestAServerIsResetAndReusedUntilItIsKilled(t *testing.T) {
	var first *Server
	t.Run("new", func(t *testing.T) {
		first = Start(t, "")
		soil(t, first)
	})
	t.Run("reused", func(t *testing.T) {
		s := Start(t, "")
		if s != first {
			t.Error("another server was started")
		}
		soil(t, s)
		s.APIServer().Kill()
	})
	if takeIdle() != nil {
		t.Error("a killed server is offered to the next test")
	}
}
