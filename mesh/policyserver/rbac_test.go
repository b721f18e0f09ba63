package policyserver

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/wait"
)

func TestMain(m *testing.M) { os.Exit(apiserver.Run(m)) }

// testCluster is an API server with Istio's security CRDs, and a service account whose permissions the test sets.
type testCluster struct {
	*apiserver.Server
	t          *testing.T
	dynamic    dynamic.Interface
	kubeconfig string
	role       rbacv1.ClusterRole
}

func newCluster(t *testing.T) *testCluster {
	t.Helper()
	c := &testCluster{Server: apiserver.Start(t, ""), t: t, kubeconfig: filepath.Join(t.TempDir(), "kubeconfig")}
	cfg, err := clientcmd.BuildConfigFromFlags("", c.AdminKubeconfig)
	c.must(err)
	c.dynamic, err = dynamic.NewForConfig(cfg)
	c.must(err)
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "istio.io/api").Output()
	c.must(err)
	data, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "kubernetes", "customresourcedefinitions.gen.yaml"))
	c.must(err)
	for doc := range strings.SplitSeq(string(data), "\n---\n") {
		o := new(unstructured.Unstructured)
		c.must(yaml.Unmarshal([]byte(doc), &o.Object))
		if strings.HasSuffix(o.GetName(), ".security.istio.io") {
			_, err := c.dynamic.Resource(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}).Create(t.Context(), o, metav1.CreateOptions{})
			c.must(err)
		}
	}
	data, err = os.ReadFile("../../deploy/kubernetes/policy/rbac.yaml")
	c.must(err)
	c.must(yaml.UnmarshalStrict([]byte(strings.Split(string(data), "\n---\n")[0]), &c.role))
	_, err = c.Client.CoreV1().ServiceAccounts("default").Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "chancery"}}, metav1.CreateOptions{})
	c.must(err)
	_, err = c.Client.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: c.role.Name}}, metav1.CreateOptions{})
	c.must(err)
	_, err = c.Client.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: c.role.Name}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: c.role.Name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: "default", Name: "chancery"}},
	}, metav1.CreateOptions{})
	c.must(err)
	token, err := c.RequestToken(t.Context(), "default", "chancery", authenticationv1.TokenRequestSpec{})
	c.must(err)
	c.must(c.WriteKubeconfig(c.kubeconfig, &clientcmdapi.AuthInfo{Token: token}))
	return c
}

func (c *testCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// allow grants the service account the given number of rules from the start of the shipped ClusterRole.
func (c *testCluster) allow(rules int) {
	c.t.Helper()
	role := c.role.DeepCopy()
	role.Rules = role.Rules[:rules]
	_, err := c.Client.RbacV1().ClusterRoles().Update(c.t.Context(), role, metav1.UpdateOptions{})
	c.must(err)
}

// TestPermissions checks three levels of RBAC permissions. With none, no policies are served and the missing
// permissions are reported. With read access, policies are watched and failed status writes are reported. With the
// rules of deploy/kubernetes/policy/rbac.yaml, statuses are written.
func TestPermissions(t *testing.T) {
	c := newCluster(t)
	authzs := c.dynamic.Resource(schema.GroupVersionResource{Group: "security.istio.io", Version: "v1", Resource: "authorizationpolicies"}).Namespace("default")
	w := newFixtureOf(t, &Config{Clusters: []ClusterConfig{{Name: "east"}}}, []clusters.Config{{Name: "east", Kubeconfig: c.kubeconfig}})
	w.run()
	until := func(what string, ok func() (string, bool)) {
		t.Helper()
		for deadline := time.Now().Add(wait.Limit); ; time.Sleep(20 * time.Millisecond) {
			got, is := ok()
			if is {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("not within 60 s: %s: %s", what, got)
			}
		}
	}
	until("it is said what cannot be read", func() (string, bool) {
		all := strings.Join(w.sources.failures(0), "\n")
		return all, strings.Count(all, "forbidden") == 3 && strings.Contains(all, "needs get, list and watch") && w.Health.Status().Unread
	})
	if set, _, _ := w.sub.Set(); set != nil {
		t.Errorf("%+v is told", set)
	}
	c.allow(1)
	o := new(unstructured.Unstructured)
	c.must(yaml.Unmarshal([]byte(authorization("default", "web", "DENY", "td/x")), &o.Object))
	var err error
	until("the object is stored", func() (string, bool) {
		_, err = authzs.Create(t.Context(), o, metav1.CreateOptions{})
		return "", err == nil
	})
	sub := w.Subscribe().Subscribe(policy.Workload{Namespace: "default", Name: "web-1"})
	until("the policy is told", func() (string, bool) {
		set, _, _ := sub.Set()
		return "", set != nil && len(set.Authorizations) == 1
	})
	until("it is said that statuses are not written", func() (string, bool) {
		got := w.Health.unwritten(0)
		return got, strings.Contains(got, "cluster east") && strings.Contains(got, "patch on authorizationpolicies/status")
	})
	c.allow(2)
	until("the status is written", func() (string, bool) {
		got, err := authzs.Get(t.Context(), "web", metav1.GetOptions{})
		c.must(err)
		list, _, _ := unstructured.NestedSlice(got.Object, "status", "conditions")
		return w.Health.unwritten(0), len(list) == 3 && w.Health.unwritten(0) == ""
	})
}
