package watch

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

func ask(method, contentType, body string) *httptest.ResponseRecorder {
	q := httptest.NewRequest(method, "/", strings.NewReader(body))
	q.Header.Set("Content-Type", contentType)
	w := httptest.NewRecorder()
	(&Webhook{Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}).ServeHTTP(w, q)
	return w
}

func review(operation, group, object string) string {
	return fmt.Sprintf(`{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {"uid": "u", "operation": %q, "namespace": "shop", "name": "a",
	  "kind": {"group": %q, "version": "v1", "kind": "PeerAuthentication"}, "object": %s}}`, operation, group, object)
}

// TestReviews checks that a malformed request gets an HTTP error, that creating or updating an invalid policy is
// denied, and that other operations and API groups are allowed.
func TestReviews(t *testing.T) {
	const json, bad = "application/json", `{"kind": "PeerAuthentication", "metadata": {"name": "a"}}`
	for _, c := range []struct {
		method, contentType, body string
		code                      int
	}{
		{http.MethodGet, json, "", http.StatusMethodNotAllowed},
		{http.MethodPost, "application/yaml", "{}", http.StatusUnsupportedMediaType},
		{http.MethodPost, json, "{", http.StatusBadRequest},
		{http.MethodPost, json, "{}", http.StatusBadRequest},
		{http.MethodPost, json, `{"apiVersion": "admission.k8s.io/v1beta1", "kind": "AdmissionReview", "request": {"uid": "u"}}`, http.StatusBadRequest},
		{http.MethodPost, json, `{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {}}`, http.StatusBadRequest},
		{http.MethodPost, json, strings.Repeat(" ", maxReview+1), http.StatusRequestEntityTooLarge},
	} {
		if w := ask(c.method, c.contentType, c.body); w.Code != c.code {
			t.Errorf("%s %.100s: %d, want %d", c.method, c.body, w.Code, c.code)
		}
	}
	for body, allowed := range map[string]bool{
		review("CREATE", istio.Group, bad):     false,
		review("UPDATE", istio.Group, bad):     false,
		review("CREATE", istio.Group, "null"):  false,
		review("DELETE", istio.Group, "null"):  true,
		review("CONNECT", istio.Group, bad):    true,
		review("CREATE", "other.example", bad): true,
		review("CREATE", istio.Group, `{"apiVersion": "security.istio.io/v1", "kind": "PeerAuthentication", "metadata": {"name": "a"}}`): true,
	} {
		w := ask(http.MethodPost, json, body)
		if got := answerOf(t, w); got.Response.Allowed != allowed || got.Response.UID != "u" || (!allowed && got.Response.Result.Code != http.StatusUnprocessableEntity) {
			t.Errorf("%s: %+v", body, got.Response)
		}
	}
}

func answerOf(t *testing.T, w *httptest.ResponseRecorder) (r admissionv1.AdmissionReview) {
	t.Helper()
	if w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	if err := json.Unmarshal(w.Body.Bytes(), &r); err != nil || r.Response == nil || r.APIVersion != "admission.k8s.io/v1" {
		t.Fatalf("%v: %s", err, w.Body)
	}
	return r
}

// TestManyWarnings checks that the number and length of warnings stay within the API server's limits.
func TestManyWarnings(t *testing.T) {
	values := strings.TrimSuffix(strings.Repeat(`"`+strings.Repeat("ä", 200)+`*x",`, 50), ",")
	w := ask(http.MethodPost, "application/json", fmt.Sprintf(`{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {"uid": "u", "operation": "CREATE",
	  "kind": {"group": "security.istio.io"}, "object": {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "a"},
	  "spec": {"rules": [{"from": [{"source": {"principals": [%s]}}]}]}}}}`, values))
	got := answerOf(t, w).Response
	if !got.Allowed || len(got.Warnings) != maxWarnings+1 || !strings.HasPrefix(got.Warnings[maxWarnings], "and 38 more") {
		t.Fatalf("%+v", got)
	}
	for _, s := range got.Warnings {
		if len(s) > maxWarning {
			t.Errorf("%d bytes", len(s))
		}
	}
}

// TestConditions checks the status and reason of each condition for each outcome, and that lastTransitionTime changes
// only when the status does.
func TestConditions(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	wrong := []policy.Problem{{Field: "spec", Message: "is wrong"}}
	for _, c := range []struct {
		name, accepted, attached, programmed string
		o                                    Outcome
	}{
		{"good", "True Valid", "True Attached", "True Programmed", Outcome{Status: policy.Status{Accepted: true, Attached: 1}, Acknowledged: 2, Agents: 2}},
		{"ztunnel", "True Valid", "True Attached", "True Programmed",
			Outcome{Status: policy.Status{Accepted: true, Attached: 1}, Enforced: 1}},
		{"no proxy", "True Valid", "True Attached", "False NotEnforced",
			Outcome{Status: policy.Status{Accepted: true, Attached: 2}, Acknowledged: 1, Agents: 1, Enforced: 1, Unenforced: 1}},
		{"warned", "True ValidWithWarnings", "False NoWorkload", "Unknown NoAgent", Outcome{Status: policy.Status{Accepted: true, Warnings: wrong}}},
		{"never good", "False Invalid", "True Attached", "False Pending", Outcome{Status: policy.Status{Errors: wrong, Attached: 1}, Agents: 1}},
		{"last good", "False LastGoodCounts", "True Attached", "False Rejected", Outcome{Status: policy.Status{Errors: wrong, LastGood: true, Attached: 1}, Acknowledged: 1, Agents: 1, Rejections: []string{"no"}}},
	} {
		first, changed := status{}.with(c.o, 3, now)
		again, none := first.with(c.o, 3, now.Add(time.Hour))
		newer, generation := first.with(c.o, 4, now.Add(time.Hour))
		if changed != more || none != same || generation != more || len(again.Conditions) != 3 {
			t.Errorf("%s: changes %v, %v, %v", c.name, changed, none, generation)
		}
		for i, want := range []string{c.accepted, c.attached, c.programmed} {
			var a, b condition
			if err := json.Unmarshal(first.Conditions[i], &a); err != nil {
				t.Fatal(err)
			}
			if err := json.Unmarshal(newer.Conditions[i], &b); err != nil {
				t.Fatal(err)
			}
			if a.Status+" "+a.Reason != want || a.ObservedGeneration != 3 || b.ObservedGeneration != 4 || b.LastTransitionTime != a.LastTransitionTime || a.LastTransitionTime != "2026-01-02T03:04:05Z" {
				t.Errorf("%s: %+v, then %+v; want %s", c.name, a, b, want)
			}
		}
		flipped := c.o
		flipped.Attached = 1 - min(c.o.Attached, 1)
		turned, _ := first.with(flipped, 3, now.Add(time.Hour))
		var a condition
		if err := json.Unmarshal(turned.Conditions[1], &a); err != nil || a.LastTransitionTime != "2026-01-02T04:04:05Z" {
			t.Errorf("%s: %+v, %v", c.name, a, err)
		}
	}
}

// FuzzWebhook checks that no request body crashes the handler, and that creating an Istio policy is allowed only if it
// is valid.
func FuzzWebhook(f *testing.F) {
	f.Add([]byte(review("CREATE", istio.Group, `{"apiVersion": "security.istio.io/v1", "kind": "PeerAuthentication", "metadata": {"name": "a"}}`)))
	f.Add([]byte(`{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","request":{"uid":"u","operation":"CREATE","kind":{"group":"security.istio.io"},"object":{"metadata":{"generateName":"x"}}}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		w := ask(http.MethodPost, "application/json", string(body))
		var q admissionv1.AdmissionReview
		if w.Code != http.StatusOK || json.Unmarshal(body, &q) != nil {
			return
		}
		got := answerOf(t, w).Response
		if q.Request.Operation != admissionv1.Create || q.Request.SubResource != "" || q.Request.Kind.Group != istio.Group {
			return
		}
		o := istio.Options{DefaultNamespace: q.Request.Namespace}.ParseJSON(q.Request.Object.Raw, "fuzz")
		if good := len(o.Errors) == 0; good != got.Allowed && !generated(q.Request.Object.Raw) {
			t.Fatalf("valid is %v, allowed %v: %v", good, got.Allowed, o.Errors)
		}
	})
}

// FuzzObject checks that no object crashes the parser or the status writer, and that applying the same outcome twice
// changes nothing.
func FuzzObject(f *testing.F) {
	f.Add([]byte(`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":{"name":"a","managedFields":[{}]},"spec":{},"status":{"conditions":[{"type":"Accepted"}],"validationMessages":[1]}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var o object
		if json.Unmarshal(data, &o) != nil {
			return
		}
		(istio.Options{}).ParseJSON(o.text(&istioKinds[0]), "fuzz")
		next, _ := o.Status.with(Outcome{Status: policy.Status{Accepted: true, Errors: []policy.Problem{{Message: "x"}}}}, 1, time.Unix(0, 0))
		if _, c := next.with(Outcome{Status: policy.Status{Accepted: true, Errors: []policy.Problem{{Message: "x"}}}}, 1, time.Unix(0, 0)); c != same {
			t.Fatalf("what was written is written again: %s", next.Conditions)
		}
	})
}
