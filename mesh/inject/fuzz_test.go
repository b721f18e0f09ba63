package inject

import (
	"encoding/json"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// Every review is refused or answered, and a pod that a patch applies to gets the proxy.
func FuzzReview(f *testing.F) {
	f.Add(must(yaml.YAMLToJSON([]byte(probedPod))))
	for _, seed := range []string{
		`{"metadata":{"annotations":{"chancery.dev/exclude-inbound-ports":"x"}},"spec":{"containers":[{}]}}`,
		`{"spec":{"hostNetwork":true}}`, `{"spec":{"containers":[null]}}`, `null`, `{}}, "request": {`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, pod []byte) {
		w := httptest.NewRecorder()
		injector.ServeHTTP(w, httptest.NewRequest("POST", Path, strings.NewReader(
			`{"request": {"uid": "1", "operation": "CREATE", "kind": {"kind": "Pod"}, "object": `+string(pod)+`}}`)))
		if w.Code >= 400 && w.Code < 500 {
			return
		}
		var review admissionv1.AdmissionReview
		if err := json.Unmarshal(w.Body.Bytes(), &review); err != nil || review.Response == nil {
			t.Fatalf("status %d: %s", w.Code, w.Body)
		}
		r := review.Response
		if !r.Allowed && (r.Result == nil || r.Result.Message == "" || r.Patch != nil) {
			t.Fatalf("a rejection needs a reason and no patch: %s", w.Body)
		}
		// An API server sends a pod as its own type encodes it.
		var typed corev1.Pod
		if r.Patch == nil || json.Unmarshal(pod, &typed) != nil {
			return
		}
		patched, err := must(jsonpatch.DecodePatch(r.Patch)).Apply(must(json.Marshal(typed)))
		if err != nil {
			t.Fatalf("the patch does not apply: %v: %s", err, r.Patch)
		}
		if _, names := decode(string(patched)); !slices.Contains(names, proxyContainer) {
			t.Errorf("the patched pod has no proxy: %s", patched)
		}
	})
}
