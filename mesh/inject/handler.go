package inject

import (
	"cmp"
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"net/http"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/mesh"
)

// Path is the URL path that the API server calls.
const Path = "/inject"

// maxReview exceeds the API server's limit of 3 MiB for an object.
const maxReview = 4 << 20

// ServeHTTP answers an AdmissionReview.
func (in *Injector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxReview)).Decode(&review)
	if err != nil || review.Request == nil {
		http.Error(w, "expected an admission.k8s.io/v1 AdmissionReview of at most 4 MiB", http.StatusBadRequest)
		return
	}
	response := &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true}
	response.Patch, response.Warnings, err = in.review(r.Context(), review.Request)
	if err != nil {
		response.Allowed = false
		response.Result = &metav1.Status{Code: http.StatusBadRequest, Message: fmt.Sprintf(
			"cannot inject the proxy: %v. To run the pod without one, label it %s=%s", err, Label, Disabled)}
	} else if response.Patch != nil {
		response.PatchType = new(admissionv1.PatchTypeJSONPatch)
	}
	w.Header().Set("Content-Type", "application/json")
	// The API server reports a response that it did not receive.
	_ = json.NewEncoder(w).Encode(admissionv1.AdmissionReview{TypeMeta: review.TypeMeta, Response: response})
}

// review returns the JSON patch and the warnings for a pod that is being created. Any other request, and a pod that
// gets no proxy, yields no patch. An error refuses the pod.
func (in *Injector) review(
	ctx context.Context, r *admissionv1.AdmissionRequest,
) (patch []byte, warned []string, err error) {
	if r.Operation != admissionv1.Create || r.Kind.Group != "" || r.Kind.Kind != "Pod" || r.SubResource != "" {
		return nil, nil, nil
	}
	var pod corev1.Pod
	// By default, decoding goes on after an error, and each number in a list of containers would become a container.
	stopAtError := json.ReportErrorsWithLegacySemantics(false)
	if err := jsonv2.Unmarshal(r.Object.Raw, &pod, json.DefaultOptionsV1(), stopAtError); err != nil {
		return nil, nil, fmt.Errorf("decoding the pod: %w", err)
	}
	if skipped(&pod) {
		return nil, nil, nil
	}
	warned = append(warnings(&pod), sandboxWarnings(&pod.Spec)...)
	if pod.Annotations[accessLogAnnotation] == mesh.LogExceptions && in.accessLog != mesh.LogExceptions {
		warned = append(warned, "annotation "+accessLogAnnotation+" has no effect, because the mesh requires the full log")
	}
	ops, err := in.patch(&pod, func() *constraints {
		c, err := in.reader.read(ctx, r.Namespace)
		if err != nil { // the API server still enforces them
			warned = append(warned, fmt.Sprintf("the proxy may not fit the namespace's LimitRanges and "+
				"ResourceQuotas, which Chancery's servers cannot list: %s",
				cmp.Or(apierrors.ReasonForError(err), "no answer")))
		}
		return &c
	})
	if err == nil {
		patch, err = json.Marshal(ops)
	}
	return patch, warned, err
}
