package linkerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func TestPatches(t *testing.T) {
	deployment := func(name, label, containers string) string {
		return fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"chancery.dev/replaced": %q}},
			"spec": {"template": {"spec": {"containers": [%s]}}}}`, name, label, containers)
	}
	const proxy = `{"name": "linkerd-proxy", "env": [{"name": "B"}]}`
	const identity = `{"name": "identity"}`
	pod := func(name, env string) string {
		return fmt.Sprintf(`{"spec": {"containers": [{"name": "app"}, {"name": %q, "env": [%s]}]}}`, name, env)
	}
	step := func(op, at string) string {
		return fmt.Sprintf(`[{"op":%q,"path":"/spec/containers/1/env/%s","value":{"name":"A","value":"ours"}}]`, op, at)
	}
	h := &Redirector{env: map[string]string{"A": "ours"}}
	for _, c := range []struct{ kind, operation, object, want string }{
		{"Pod", "CREATE", pod("linkerd-proxy", `{"name": "B"}`), step("add", "-")},
		{"Pod", "CREATE", pod("linkerd-proxy", `{"name": "A"}, {"name": "A"}, {"name": "B"}`), step("replace", "1")},
		{"Pod", "CREATE", pod("other", `{"name": "A"}`), ""},
		{"Pod", "UPDATE", pod("linkerd-proxy", `{"name": "A"}`), ""}, // the variables are immutable by then
		{"Deployment", "UPDATE", deployment("linkerd-identity", "true", proxy+","+identity),
			`[{"op":"remove","path":"/spec/template/spec/containers/1","value":null}]`},
		{"Deployment", "UPDATE", deployment("linkerd-identity", "true", proxy), ""},
		{"Deployment", "UPDATE", deployment("linkerd-identity", "true", identity),
			`[{"op":"add","path":"/spec/replicas","value":0}]`},
		{"Deployment", "UPDATE", deployment("linkerd-identity", "false", proxy+","+identity), ""},
		{"Deployment", "UPDATE", deployment("linkerd-destination", "true", proxy+","+identity), ""},
	} {
		if got := patchOf(t, post(h, request(c.kind, c.operation, c.object))); got != c.want {
			t.Errorf("%s: got %s, want %s", c.object, got, c.want)
		}
	}
	for _, body := range []string{"", "{}", `{"request": {}}`, `{"request": {"object": {"spec": 1}}}`} {
		if w := post(h, body); w.Code != http.StatusBadRequest {
			t.Errorf("%q: status %d", body, w.Code)
		}
	}
}

func TestOnlyManuallyInjectedPodsGetTheCurrentRoots(t *testing.T) {
	const cli = "linkerd/cli edge-26.1.1"
	const copied = `"value": "old"`
	const replaced = `[{"op":"replace","path":"/spec/initContainers/0/env/0",` +
		`"value":{"name":"` + anchorsVariable + `","value":"old and new"}}]`
	admit := func(creator, source, roots string, err error) *httptest.ResponseRecorder {
		h := &Redirector{roots: func(context.Context) (string, error) { return roots, err }}
		return post(h, request("Pod", "CREATE", fmt.Sprintf(`{"metadata": {"annotations": {"linkerd.io/created-by": %q}},
			"spec": {"initContainers": [{"name": "linkerd-proxy", "env": [{"name": %q, %s}]}]}}`,
			creator, anchorsVariable, source)))
	}
	down := errors.New("no route to the API server")
	for name, c := range map[string]struct {
		creator, source, roots string
		err                    error
		want                   string
	}{
		"manual":          {cli, copied, "old and new", nil, replaced},
		"no ConfigMap":    {cli, copied, "", nil, ""},
		"no permission":   {cli, copied, "", apierrors.NewForbidden(corev1.Resource("configmaps"), "", nil), ""},
		"control plane":   {cli, `"valueFrom": {}`, "", down, ""},
		"by the injector": {"linkerd/proxy-injector edge-26.1.1", copied, "", down, ""},
	} {
		if got := patchOf(t, admit(c.creator, c.source, c.roots, c.err)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	// The pod's controller tries again, whereas a pod with stale roots would keep them.
	if w := admit(cli, copied, "", down); w.Code == http.StatusOK || !strings.Contains(w.Body.String(), down.Error()) {
		t.Errorf("without the roots: status %d: %s", w.Code, w.Body)
	}
}

func request(kind, operation, object string) string {
	return fmt.Sprintf(`{"request": {"uid": "1", "kind": {"kind": %q}, "operation": %q, "object": %s}}`,
		kind, operation, object)
}

func post(h *Redirector, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("POST", RedirectPath, strings.NewReader(body)))
	return w
}

// patchOf returns the patch of a response, which must admit the object.
func patchOf(t *testing.T, w *httptest.ResponseRecorder) string {
	t.Helper()
	var review admissionv1.AdmissionReview
	if json.Unmarshal(w.Body.Bytes(), &review) != nil || !review.Response.Allowed || review.Response.UID != "1" {
		t.Fatalf("got %s", w.Body)
	}
	return string(review.Response.Patch)
}
