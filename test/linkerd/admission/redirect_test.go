package admission

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

const (
	identityVariable = "LINKERD2_PROXY_IDENTITY_SVC_ADDR"
	policyVariable   = "LINKERD2_PROXY_POLICY_SVC_ADDR"
	ourAddress       = "chancery-linkerd.chancery.svc.cluster.local.:8080"
	redirectHooks    = "MutatingWebhookConfiguration linkerd-via-chancery"
)

// identityDeployment stands in for that of Linkerd's chart, whose pods have the service and a proxy.
const identityDeployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: linkerd-identity}
spec:
  replicas: 1
  selector: {matchLabels: {app: identity}}
  template:
    metadata: {labels: {app: identity}}
    spec:
      containers:
      - {name: identity, image: "identity:%[1]d"}
      - {name: linkerd-proxy, image: "proxy:%[1]d", env: [{name: OTHER, value: kept}]}
`

func proxyContainer() corev1.Container {
	return corev1.Container{Name: "linkerd-proxy", Image: "proxy", Env: []corev1.EnvVar{
		{Name: identityVariable, Value: "theirs"}, {Name: "OTHER", Value: "kept"},
		{Name: policyVariable, Value: "theirs"},
	}}
}

// startInjector stands in for Linkerd's, under the same name. It gives pods in the namespace default a native sidecar.
func (c *cluster) startInjector(t *testing.T) {
	patch, err := json.Marshal([]map[string]any{
		{"op": "add", "path": "/metadata/labels", "value": map[string]string{"linkerd.io/control-plane-ns": "linkerd"}},
		{"op": "add", "path": "/spec/initContainers", "value": []corev1.Container{proxyContainer()}},
	})
	must(t, err)
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review admissionv1.AdmissionReview
		json.NewDecoder(r.Body).Decode(&review)
		review.Response = &admissionv1.AdmissionResponse{
			UID: review.Request.UID, Allowed: true, Patch: patch, PatchType: new(admissionv1.PatchTypeJSONPatch),
		}
		json.NewEncoder(w).Encode(review)
	}))
	t.Cleanup(s.Close)
	hook := parse(t, `{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration,
 metadata: {name: linkerd-proxy-injector-webhook-config}, webhooks: [{name: injector.example.com, sideEffects: None,
  admissionReviewVersions: [v1], namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}},
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}]}`)
	hook.Object["webhooks"].([]any)[0].(map[string]any)["clientConfig"] = registrationv1.WebhookClientConfig{
		URL: &s.URL, CABundle: trust.EncodeCertificates(s.Certificate()),
	}
	c.create(t, hook)
}

// register creates one of the chart's webhook configurations. Services do not route here.
func (c *cluster) register(t *testing.T, name, path string) {
	for _, hook := range c.chart[name].Object["webhooks"].([]any) {
		url := "https://" + strings.Replace(c.hookAddr, "127.0.0.1", "localhost", 1) + path
		hook.(map[string]any)["clientConfig"] = map[string]any{"url": url}
	}
	c.create(t, c.chart[name])
}

func (c *cluster) tool(t *testing.T, program, namespace string, args ...string) string {
	t.Helper()
	cmd := exec.Command(process.Tool(t, "kubernetes/bin/"+program), append(args, "-n", namespace)...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+c.AdminKubeconfig, "HOME="+c.Dir)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
	return string(out)
}

// TestRedirect follows "Replace the identity service" in the manual, with the chart's permissions.
func TestRedirect(t *testing.T) {
	c := newClusterWith(t, "linkerd.redirect=all")
	c.create(t, parse(t, "{apiVersion: v1, kind: Namespace, metadata: {name: linkerd}}"))
	c.restart(t)
	c.startInjector(t)
	c.register(t, redirectHooks, "/linkerd")
	c.register(t, "ValidatingWebhookConfiguration chancery-policy", "/validate")
	t.Run("pods", c.testRedirectedPods)
	t.Run("manual injection", c.testManualPodsFollowTheRoots)
	t.Run("upgrades", c.testIdentityStaysStopped)
	t.Run("deprecation", func(t *testing.T) {
		apply := func(o object) string {
			data, err := json.Marshal(o)
			must(t, err)
			file := c.Path("object.json")
			must(t, os.WriteFile(file, data, 0o600))
			return c.tool(t, "kubectl", "default", "create", "--dry-run=server", "-f", file)
		}
		legacy := linkerd(t, "ServerAuthorization", "old", "server: {name: a}, client: {unauthenticated: true}")
		eventually(t, "admission warns", func() error {
			if out := apply(legacy); !strings.Contains(out, "Warning: old: ServerAuthorization is deprecated") {
				return fmt.Errorf("got %s", out)
			}
			return nil
		})
		if out := apply(authorization(t, "new", ref("Server", "a"))); strings.Contains(out, "deprecated") {
			t.Error(out)
		}
	})
	t.Run("permission for linkerd-config", c.testConfigPermission)
}

func (c *cluster) testRedirectedPods(t *testing.T) {
	control := apiserver.NewPod("control", "control", "node-a")
	control.Namespace = "linkerd"
	control.Labels = map[string]string{"linkerd.io/control-plane-ns": "linkerd"}
	foreign := control.DeepCopy()
	heartbeat := control.DeepCopy() // has no proxy
	control.Spec.Containers = append(control.Spec.Containers, proxyContainer())
	foreign.Spec.Containers = control.Spec.Containers
	foreign.Labels["linkerd.io/control-plane-ns"] = "another"
	const ours = ourAddress + " kept " + ourAddress
	for i, x := range []struct {
		pod  *corev1.Pod
		want string
	}{
		{apiserver.NewPod("", "web", "node-a"), ours}, {control, ours}, {foreign, "theirs kept theirs"},
		{heartbeat, ""},
	} {
		attempt := 0
		eventually(t, fmt.Sprint("pod ", i, " has ", x.want), func() error {
			attempt++
			x.pod.Name = fmt.Sprint("pod-", i, "-", attempt)
			p, err := c.CreatePod(t.Context(), x.pod)
			if err != nil {
				return err
			}
			var got []string
			for _, container := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
				for _, e := range container.Env {
					got = append(got, e.Value)
				}
			}
			if strings.Join(got, " ") != x.want {
				return fmt.Errorf("it has %q", got)
			}
			return nil
		})
	}
}

// testManualPodsFollowTheRoots creates the same output of `linkerd inject --manual` in each phase of a root rotation.
func (c *cluster) testManualPodsFollowTheRoots(t *testing.T) {
	pod := apiserver.NewPod("", "manual", "node-a")
	pod.Namespace = "linkerd" // which the stand-in for the injector skips
	pod.Labels = map[string]string{"linkerd.io/control-plane-ns": "linkerd"}
	pod.Annotations = map[string]string{"linkerd.io/created-by": "linkerd/cli edge-26.1.1"}
	pod.Spec.Containers = []corev1.Container{{Name: "linkerd-proxy", Image: "proxy", Env: []corev1.EnvVar{
		{Name: "LINKERD2_PROXY_IDENTITY_TRUST_ANCHORS", Value: "old"},
	}}}
	roots := c.create(t, parse(t, `{apiVersion: v1, kind: ConfigMap,
 metadata: {namespace: linkerd, name: linkerd-identity-trust-roots}}`))
	for i, want := range []string{"old", "old and new", "new"} {
		c.patch(t, roots, "{data: {ca-bundle.crt: "+want+"}}")
		pod.Name = fmt.Sprint("manual-", i)
		p, err := c.CreatePod(t.Context(), pod)
		must(t, err)
		if got := p.Spec.Containers[0].Env[0].Value; got != want {
			t.Errorf("the proxy's roots are %q, want %q", got, want)
		}
	}
}

// testIdentityStaysStopped also checks that the Deployment keeps its replicas, which Linkerd's CLI needs.
func (c *cluster) testIdentityStaysStopped(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "templates", "identity.yaml")
	must(t, os.Mkdir(filepath.Dir(file), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte("{apiVersion: v2, name: a, version: 1.0.0}"), 0o600))
	kubectl := func(args ...string) string { return c.tool(t, "kubectl", "linkerd", args...) }
	for name, command := range map[string][]string{
		"server-side apply":       {"kubectl", "apply", "--server-side", "--field-manager=gitops", "-f", file},
		"client-side apply":       {"kubectl", "apply", "-f", file},
		"Helm":                    {"helm", "upgrade", "--install", "a", dir},
		"Helm, patching as in v3": {"helm", "upgrade", "--install", "b", dir, "--server-side=false"},
	} {
		upgrade := func(version int, images string) {
			must(t, os.WriteFile(file, fmt.Appendf(nil, identityDeployment, version), 0o600))
			c.tool(t, command[0], "linkerd", command[1:]...)
			got := kubectl("get", "deployment", "linkerd-identity", "-o", "jsonpath={.spec.replicas} {..image}")
			if want := "1 " + images; got != want {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
		}
		upgrade(1, "identity:1 proxy:1")
		kubectl("label", "deployment", "linkerd-identity", "chancery.dev/replaced=true")
		upgrade(2, "proxy:2")
		upgrade(3, "proxy:3")
		kubectl("label", "deployment", "linkerd-identity", "chancery.dev/replaced-")
		upgrade(4, "identity:4 proxy:4")
		kubectl("delete", "deployment", "linkerd-identity")
	}
}

func (c *cluster) testConfigPermission(t *testing.T) {
	_, err := c.CreatePod(t.Context(), apiserver.NewPod("meshed", "web", "node-a"))
	must(t, err)
	expect := func(decision, finding string) {
		t.Helper()
		eventually(t, decision+" and the finding "+finding, func() error {
			out, _ := c.Admin(t, "policy", "explain", "--from", "a/b", "--to", "default/meshed:8080").Output()
			status, _ := c.Admin(t, "status").Output()
			if !strings.HasPrefix(out, decision) || strings.Contains(status, "linkerd-config") != (finding != "") ||
				!strings.Contains(status, finding) {
				return fmt.Errorf("got %s and %s", out, status)
			}
			return nil
		})
	}
	c.create(t, parse(t, `{apiVersion: v1, kind: ConfigMap, metadata: {namespace: linkerd, name: linkerd-config},
 data: {values: "proxy: {defaultInboundPolicy: deny}"}}`))
	expect("denied", "")
	role := c.chart["ClusterRole chancery-server"].DeepCopy()
	role.Object["rules"] = slices.DeleteFunc(role.Object["rules"].([]any), func(rule any) bool {
		return strings.Contains(fmt.Sprint(rule), "[linkerd-config]")
	})
	_, err = c.resource(role).Update(t.Context(), role, metav1.UpdateOptions{})
	must(t, err)
	c.restart(t)
	expect("denied", "forbidden")
}
