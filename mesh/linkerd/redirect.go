package linkerd

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"maps"
	"net/http"
	"slices"

	admissionv1 "k8s.io/api/admission/v1"

	"github.com/chancery-project/chancery/kube/webhook"
)

// This file has the mutating webhook that points Linkerd's proxies at Chancery, and keeps Linkerd's identity service
// stopped.
//
// Linkerd's chart has a value for neither. Its proxy.additionalEnv repeats a variable, which server-side apply refuses,
// and each of its upgrades resets the replicas. A change at admission leaves the chart's manifests and the owners of
// their fields as they are, so it causes no conflict.

const (
	// RedirectPath is the URL path that the API server calls.
	RedirectPath = "/linkerd"
	// RedirectConfiguration names the MutatingWebhookConfiguration. An API server calls them in the order of their names,
	// and this one has to follow linkerd-proxy-injector-webhook-config.
	RedirectConfiguration = "linkerd-via-chancery"
	// replacedLabel marks the Deployment linkerd-identity as one that stays stopped.
	replacedLabel = "chancery.dev/replaced"
)

// Redirector holds the variables that each proxy gets.
type Redirector map[string]string

// object has the fields of a Pod and of a Deployment that the webhook reads.
type object struct {
	Metadata struct {
		Name   string            `json:"name"`
		Labels map[string]string `json:"labels"`
	} `json:"metadata"`
	Spec struct {
		Containers     []container `json:"containers"`
		InitContainers []container `json:"initContainers"`
	} `json:"spec"`
}

type container struct {
	Name string     `json:"name"`
	Env  []variable `json:"env"`
}

type variable struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// ServeHTTP answers an AdmissionReview.
func (h Redirector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	var o object
	err := json.NewDecoder(r.Body).Decode(&review) // the webhook's server bounds the body
	q := review.Request
	if err != nil || q == nil || jsonv2.Unmarshal(q.Object.Raw, &o) != nil {
		http.Error(w, "expected an admission.k8s.io/v1 AdmissionReview with an object", http.StatusBadRequest)
		return
	}
	var steps []webhook.Step
	isReplaced := o.Metadata.Name == "linkerd-identity" && o.Metadata.Labels[replacedLabel] == "true"
	if q.Kind.Kind == "Deployment" && isReplaced {
		steps = []webhook.Step{{Op: "add", Path: "/spec/replicas", Value: 0}}
	} else if q.Kind.Kind == "Pod" && q.Operation == admissionv1.Create {
		steps = append(h.patch("initContainers", o.Spec.InitContainers), h.patch("containers", o.Spec.Containers)...)
	}
	review.Request = nil
	review.Response = &admissionv1.AdmissionResponse{UID: q.UID, Allowed: true}
	if len(steps) > 0 {
		review.Response.Patch, _ = json.Marshal(steps) // only strings and numbers
		review.Response.PatchType = new(admissionv1.PatchTypeJSONPatch)
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(&review) // the API server reports a response that it did not receive
}

// patch sets the variables in the proxy among some containers. It replaces the last value of each, which counts.
func (h Redirector) patch(field string, all []container) (steps []webhook.Step) {
	i := slices.IndexFunc(all, func(c container) bool { return c.Name == "linkerd-proxy" && len(c.Env) > 0 })
	if i < 0 {
		return nil
	}
	env := fmt.Sprintf("/spec/%s/%d/env/", field, i)
	for _, name := range slices.Sorted(maps.Keys(h)) {
		step := webhook.Step{Op: "add", Path: env + "-", Value: variable{name, h[name]}}
		for j, v := range all[i].Env {
			if v.Name == name {
				step.Op = "replace"
				step.Path = fmt.Sprint(env, j)
			}
		}
		steps = append(steps, step)
	}
	return steps
}
