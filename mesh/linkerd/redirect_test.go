package linkerd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
)

func TestPatches(t *testing.T) {
	const replaced = `{"metadata": {"name": %q, "labels": {"chancery.dev/replaced": %q}}}`
	pod := func(name, env string) string {
		return fmt.Sprintf(`{"spec": {"containers": [{"name": "app"}, {"name": %q, "env": [%s]}]}}`, name, env)
	}
	step := func(op, at string) string {
		return fmt.Sprintf(`[{"op":%q,"path":"/spec/containers/1/env/%s","value":{"name":"A","value":"ours"}}]`, op, at)
	}
	for _, c := range []struct{ kind, operation, object, want string }{
		{"Pod", "CREATE", pod("linkerd-proxy", `{"name": "B"}`), step("add", "-")},
		{"Pod", "CREATE", pod("linkerd-proxy", `{"name": "A"}, {"name": "A"}, {"name": "B"}`), step("replace", "1")},
		{"Pod", "CREATE", pod("other", `{"name": "A"}`), ""},
		{"Pod", "UPDATE", pod("linkerd-proxy", `{"name": "A"}`), ""}, // the variables are immutable by then
		{"Deployment", "UPDATE", fmt.Sprintf(replaced, "linkerd-identity", "true"),
			`[{"op":"add","path":"/spec/replicas","value":0}]`},
		{"Deployment", "UPDATE", fmt.Sprintf(replaced, "linkerd-identity", "false"), ""},
		{"Deployment", "UPDATE", fmt.Sprintf(replaced, "linkerd-destination", "true"), ""},
	} {
		w := post(fmt.Sprintf(`{"request": {"uid": "1", "kind": {"kind": %q}, "operation": %q, "object": %s}}`,
			c.kind, c.operation, c.object))
		var review admissionv1.AdmissionReview
		if err := json.Unmarshal(w.Body.Bytes(), &review); err != nil {
			t.Fatalf("%s: %s", c.object, w.Body)
		}
		if r := review.Response; !r.Allowed || r.UID != "1" || string(r.Patch) != c.want {
			t.Errorf("%s: got %s in %s, want %s", c.object, r.Patch, w.Body, c.want)
		}
	}
	for _, body := range []string{"", "{}", `{"request": {}}`, `{"request": {"object": {"spec": 1}}}`} {
		if w := post(body); w.Code != http.StatusBadRequest {
			t.Errorf("%q: status %d", body, w.Code)
		}
	}
}

func post(body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	Redirector{"A": "ours"}.ServeHTTP(w, httptest.NewRequest("POST", RedirectPath, strings.NewReader(body)))
	return w
}
