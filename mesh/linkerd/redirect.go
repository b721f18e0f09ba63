package linkerd

import (
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/webhook"
)

// This file has the mutating webhook that points Linkerd's proxies at Chancery, and keeps Linkerd's identity service
// stopped.
//
// Linkerd's chart has a value for neither. Its proxy.additionalEnv repeats a variable, which server-side apply refuses,
// and each of its upgrades restores the service. A change at admission leaves the chart's manifests and the owners of
// their fields as they are, so it causes no conflict.

const (
	// RedirectPath is the URL path that the API server calls.
	RedirectPath = "/linkerd"
	// RedirectConfiguration names the MutatingWebhookConfiguration. An API server calls them in the order of their names,
	// and this one has to follow linkerd-proxy-injector-webhook-config.
	RedirectConfiguration = "linkerd-via-chancery"
	// replacedLabel marks the Deployment linkerd-identity as one whose identity service stays stopped.
	replacedLabel   = "chancery.dev/replaced"
	anchorsVariable = "LINKERD2_PROXY_IDENTITY_TRUST_ANCHORS"
)

// Redirector is the webhook's handler.
type Redirector struct {
	env map[string]string // the variables that each proxy gets
	// roots returns the PEM text in Linkerd's ConfigMap, or "" if there is none.
	roots func(context.Context) (string, error)
}

// NewRedirector returns the handler for a cluster, given the namespace of Linkerd's control plane and the variables
// that each proxy gets.
func NewRedirector(cluster *kube.API, namespace string, env map[string]string) *Redirector {
	list := cluster.Watch(kube.ConfigMaps, &kube.Watch{Fields: "metadata.name=" + names.LinkerdConfigMap})
	return &Redirector{env, func(ctx context.Context) (roots string, err error) {
		_, err = list.Each(ctx, namespace, func(o runtime.Object) { roots = o.(*corev1.ConfigMap).Data[names.LinkerdKey] })
		return roots, err
	}}
}

// object has the fields of a Pod and of a Deployment that the webhook reads.
type object struct {
	Metadata struct {
		Name        string            `json:"name"`
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		Containers     []container `json:"containers"`
		InitContainers []container `json:"initContainers"`
		Template       *object     `json:"template"`
	} `json:"spec"`
}

type container struct {
	Name string     `json:"name"`
	Env  []variable `json:"env"`
}

func isProxy(c container) bool { return c.Name == "linkerd-proxy" && len(c.Env) > 0 }

// hasCopyOfRoots reports whether a container has the trust anchors as a literal value.
func hasCopyOfRoots(c container) bool {
	return slices.ContainsFunc(c.Env, func(v variable) bool { return v.Name == anchorsVariable && v.Value != "" })
}

type variable struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// ServeHTTP answers an AdmissionReview.
func (h *Redirector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
	if q.Kind.Kind == "Deployment" && isReplaced && o.Spec.Template != nil {
		steps = stopIdentity(o.Spec.Template.Spec.Containers)
	} else if q.Kind.Kind == "Pod" && q.Operation == admissionv1.Create {
		env, err := h.variables(r.Context(), &o)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		steps = append(patch(env, "initContainers", o.Spec.InitContainers), patch(env, "containers", o.Spec.Containers)...)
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

// stopIdentity removes the identity service from its pods. They keep running with their proxies, because Linkerd's CLI
// refuses to work unless one is ready.
func stopIdentity(all []container) []webhook.Step {
	if !slices.ContainsFunc(all, isProxy) { // no container would be left
		return []webhook.Step{{Op: "add", Path: "/spec/replicas", Value: 0}}
	}
	i := slices.IndexFunc(all, func(c container) bool { return c.Name == "identity" })
	if i < 0 {
		return nil
	}
	return []webhook.Step{{Op: "remove", Path: fmt.Sprint("/spec/template/spec/containers/", i)}}
}

// variables returns the environment variables to set in a pod's proxy. `linkerd inject --manual` copies the roots from
// the values of Linkerd's chart, which no rotation updates, so such a pod also gets the roots that the injector would
// give it.
func (h *Redirector) variables(ctx context.Context, pod *object) (map[string]string, error) {
	isManual := strings.HasPrefix(pod.Metadata.Annotations["linkerd.io/created-by"], "linkerd/cli ")
	if !isManual || !slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), hasCopyOfRoots) {
		return h.env, nil
	}
	roots, err := h.roots(ctx)
	if err != nil && !apierrors.IsForbidden(err) { // a rotation reports the missing permission
		return nil, fmt.Errorf("reading the ConfigMap %s: %w", names.LinkerdConfigMap, err)
	}
	if roots == "" {
		return h.env, nil
	}
	env := map[string]string{anchorsVariable: roots}
	maps.Copy(env, h.env)
	return env, nil
}

// patch sets the variables in the proxy among some containers. If a variable is already set, it replaces its last
// occurrence, which is the one that takes effect.
func patch(values map[string]string, field string, all []container) (steps []webhook.Step) {
	i := slices.IndexFunc(all, isProxy)
	if i < 0 {
		return nil
	}
	env := fmt.Sprintf("/spec/%s/%d/env/", field, i)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		step := webhook.Step{Op: "add", Path: env + "-", Value: variable{name, values[name]}}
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
