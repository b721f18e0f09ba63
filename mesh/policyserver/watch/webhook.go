package watch

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"path"
	"strings"

	admissionv1 "k8s.io/api/admission/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	exact "k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

const (
	// maxReview limits an admission review, which holds the object and its previous version.
	maxReview = 2*istio.MaxObject + 1<<20
	// maxWarning and maxWarnings are the limits of what an API server passes on to users.
	maxWarning  = 250
	maxWarnings = 12
	maxCauses   = 20
)

// Webhook answers an API server's admission reviews for policies. It has no side effects. It is deployed with
// failurePolicy Ignore: an invalid object fails closed anyway, and an outage must not stop an operator from tightening
// a policy.
type Webhook struct {
	Options istio.Options
	// Parse, if set, parses the objects of other API groups than Istio's, given their default namespace. It returns
	// false for one that is not a policy, which is admitted.
	Parse func(data []byte, namespace string) (policy.Object, bool)
	// Check, if set, returns additional errors and warnings for a valid object.
	Check func(policy.Object) (errors, warnings []policy.Problem)
	// Refuse, if set, returns additional errors for any object that is parsed, given the whole request.
	Refuse func(*admissionv1.AdmissionRequest) []policy.Problem
	Logger *slog.Logger
}

// ServeHTTP answers one review.
func (h *Webhook) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	if q.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "expected a POST of an AdmissionReview", http.StatusMethodNotAllowed)
		return
	}
	if kind, _, err := mime.ParseMediaType(q.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		http.Error(w, "expected a JSON body", http.StatusUnsupportedMediaType)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, q.Body, maxReview))
	if err != nil {
		http.Error(w, "the review is too large, or the connection closed", http.StatusRequestEntityTooLarge)
		return
	}
	var review admissionv1.AdmissionReview
	if err := json.Unmarshal(body, &review); err != nil || review.Request == nil || review.Request.UID == "" {
		http.Error(w, "expected an admission.k8s.io/v1 AdmissionReview with a request", http.StatusBadRequest)
		return
	}
	if review.APIVersion != admissionv1.SchemeGroupVersion.String() || review.Kind != "AdmissionReview" {
		http.Error(w, "expected an admission.k8s.io/v1 AdmissionReview", http.StatusBadRequest)
		return
	}
	response := h.answer(review.Request, limits.Logger(h.Logger, limits.Host(q.RemoteAddr)))
	response.UID = review.Request.UID
	out, err := json.Marshal(&admissionv1.AdmissionReview{TypeMeta: review.TypeMeta, Response: response})
	if err != nil {
		http.Error(w, "cannot encode the response", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if _, err := w.Write(out); err != nil {
		h.Logger.Debug("connection closed before the admission review was answered", "error", err)
	}
}

// answer decides on a request. It validates only the creation or update of a policy itself, and admits everything else,
// including writes to subresources such as the status.
func (h *Webhook) answer(q *admissionv1.AdmissionRequest, logger *slog.Logger) *admissionv1.AdmissionResponse {
	changes := q.Operation == admissionv1.Create || q.Operation == admissionv1.Update
	finalizing := q.Operation == admissionv1.Update && deleted(q.Object.Raw)
	if !changes || q.SubResource != "" || finalizing {
		return &admissionv1.AdmissionResponse{Allowed: true}
	}
	object, ours := h.parse(q)
	if !ours {
		return &admissionv1.AdmissionResponse{Allowed: true}
	}
	errors := object.Errors
	warnings := object.Warnings
	if q.Name == "" && generated(q.Object.Raw) { // the API server generates the name after admission
		errors = collect.Filter(errors, func(p policy.Problem) bool { return p.Field != "metadata.name" })
	}
	if len(object.Errors) == 0 && h.Check != nil {
		errors, warnings = h.Check(object)
		warnings = append(warnings, object.Warnings...)
	}
	if h.Refuse != nil {
		errors = append(errors, h.Refuse(q)...)
	}
	if len(errors) == 0 {
		return &admissionv1.AdmissionResponse{Allowed: true, Warnings: lines(object.Ref, warnings)}
	}
	name := object.Ref.String()
	if object.Ref.Name == "" || object.Ref.Namespace == "" {
		name = q.Kind.Kind + " " + path.Join(q.Namespace, q.Name)
	}
	logger.Info("admission webhook rejected a policy",
		"policy", name, "user", q.UserInfo.Username, "reason", errors[0].String(), "errors", len(errors))
	causes := collect.Map(errors[:min(len(errors), maxCauses)], func(p policy.Problem) metav1.StatusCause {
		return metav1.StatusCause{Type: metav1.CauseTypeFieldValueInvalid, Field: p.Field, Message: p.Message}
	})
	all := text.First(collect.Map(errors, policy.Problem.String), maxCauses)
	status := &metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusUnprocessableEntity, Reason: metav1.StatusReasonInvalid,
		Message: fmt.Sprintf("%s is invalid: %s", name, strings.Join(all, "; ")),
		Details: &metav1.StatusDetails{Name: q.Name, Group: q.Kind.Group, Kind: q.Kind.Kind, Causes: causes},
	}
	return &admissionv1.AdmissionResponse{Result: status, Warnings: lines(object.Ref, warnings)}
}

// parse parses the request's object. ours is false if the object is not a policy.
func (h *Webhook) parse(q *admissionv1.AdmissionRequest) (_ policy.Object, ours bool) {
	o := h.Options
	o.DefaultNamespace = cmp.Or(q.Namespace, o.DefaultNamespace)
	switch {
	case q.Kind.Group == istio.Group:
		return o.ParseJSON(q.Object.Raw, "admission"), true
	case h.Parse != nil:
		return h.Parse(q.Object.Raw, o.DefaultNamespace)
	}
	return policy.Object{}, false
}

// generated reports whether an object has metadata.generateName.
func generated(raw []byte) bool {
	var m struct {
		Metadata struct {
			GenerateName string `json:"generateName"`
		} `json:"metadata"`
	}
	return exact.Unmarshal(raw, &m) == nil && m.Metadata.GenerateName != ""
}

// deleted reports whether an object only waits for its finalizers, whose removal must not be rejected.
func deleted(raw []byte) bool {
	var m struct {
		Metadata struct {
			DeletionTimestamp string `json:"deletionTimestamp"`
		} `json:"metadata"`
	}
	return exact.Unmarshal(raw, &m) == nil && m.Metadata.DeletionTimestamp != ""
}

// lines formats problems within the length that API servers pass on.
func lines(ref policy.Ref, problems []policy.Problem) []string {
	all := collect.Map(problems, func(p policy.Problem) string { return clip(ref.Name+": "+p.String(), maxWarning) })
	return text.First(all, maxWarnings)
}
