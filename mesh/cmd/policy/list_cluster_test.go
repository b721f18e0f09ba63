package policy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/wait"
)

// post makes an object from YAML.
func post(t *testing.T, r *clusterReader, path, yaml string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, r.host+path, bytes.NewReader([]byte(yaml)))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/yaml")
	resp, err := r.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusCreated {
		t.Fatalf("%s: %s: %s", path, resp.Status, body)
	}
}

// define installs Istio's CRDs from the Go module in which Istio publishes them.
func define(t *testing.T, r *clusterReader) {
	t.Helper()
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "istio.io/api").Output()
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "kubernetes", "customresourcedefinitions.gen.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	for doc := range strings.SplitSeq(string(data), "\n---\n") {
		if strings.Contains(doc, ".security.istio.io\n") {
			post(t, r, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", doc)
		}
	}
	deadline := time.Now().Add(wait.Limit)
	for _, k := range []string{"authorizationpolicies", "peerauthentications", "requestauthentications"} {
		for {
			var served any
			_, err := r.get(t.Context(), "/apis/security.istio.io/v1", &served)
			if err == nil && strings.Contains(fmt.Sprint(served), k) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s are not served: %v", k, err)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// TestList reads a real API server: without Istio's definitions, and then with policies and pods, page by page.
func TestList(t *testing.T) {
	s := apiserver.Start(t, "")
	empty, err := listCluster(t.Context(), s.AdminKubeconfig)
	if err != nil || len(empty.Policies)+len(empty.Pods) != 0 {
		t.Fatalf("without definitions: %+v, %v", empty, err)
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", s.AdminKubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	client, err := rest.HTTPClientFor(cfg)
	if err != nil {
		t.Fatal(err)
	}
	r := &clusterReader{client, cfg.Host, 2}
	define(t, r)
	post(t, r, "/api/v1/namespaces", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	post(t, r, "/api/v1/namespaces/shop/serviceaccounts", "{apiVersion: v1, kind: ServiceAccount, metadata: {name: cart}}")
	for i := range 5 {
		post(t, r, "/api/v1/namespaces/shop/pods", fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: cart-%d, labels: {app: cart}}, spec: {serviceAccountName: cart, containers: [{name: c, image: i}]}}", i))
		post(t, r, "/apis/security.istio.io/v1/namespaces/shop/authorizationpolicies", fmt.Sprintf("{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a%d}, spec: {rules: [{}]}}", i))
	}
	post(t, r, "/apis/security.istio.io/v1/namespaces/shop/peerauthentications", "{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: p}, spec: {mtls: {mode: STRICT}}}")
	got, err := r.cluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Pods) != 5 || len(got.Policies) != 6 {
		t.Errorf("%d pods, %d policies", len(got.Pods), len(got.Policies))
	}
	if !bytes.Contains(bytes.Join(got.Services, nil), []byte(`"name":"shop"`)) {
		t.Errorf("the Namespace is missing: %s", got.Services)
	}
	for _, p := range got.Pods {
		if !bytes.Contains(p, []byte(`"kind":"Pod"`)) || !bytes.Contains(p, []byte(`"serviceAccountName":"cart"`)) {
			t.Errorf("a pod: %s", p)
		}
	}
	if whole, err := listCluster(t.Context(), s.AdminKubeconfig); err != nil || len(whole.Pods) != 5 || len(whole.Policies) != 6 {
		t.Errorf("in one page: %v", err)
	}
	refused(t, s)
}

// refused checks that wrong credentials cause an error naming the required permission, and that listCluster honors
// cancellation.
func refused(t *testing.T, s *apiserver.Server) {
	t.Helper()
	data, err := os.ReadFile(s.AdminKubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	wrong := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(wrong, bytes.ReplaceAll(data, []byte("test-admin"), []byte("somebody-else")), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := listCluster(t.Context(), wrong); err == nil || !strings.Contains(err.Error(), "for /api/v1/pods; the kubeconfig's user needs permission to list pods") {
		t.Errorf("a wrong token: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := listCluster(ctx, s.AdminKubeconfig); err == nil {
		t.Error("it does not end")
	}
}
