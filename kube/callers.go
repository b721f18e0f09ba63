package kube

import (
	"fmt"
	"net/url"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

const admissionGroup = "admissionregistration.k8s.io"

// CallerKinds are the kinds whose objects make an API server call a host, such as a webhook. Each is served in v1, and
// is decoded into a *Caller.
var CallerKinds = []*Kind{
	JSONKind[Caller](admissionGroup, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations", "v1"),
	JSONKind[Caller](admissionGroup, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations", "v1"),
	JSONKind[Caller]("apiextensions.k8s.io", "CustomResourceDefinition", "customresourcedefinitions", "v1"),
	JSONKind[Caller]("apiregistration.k8s.io", "APIService", "apiservices", "v1"),
}

// Caller has the needed fields of all CallerKinds, so that the schemas of CRDs are never decoded. It is immutable.
type Caller struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Webhooks []webhook `json:"webhooks"`
	Spec     struct {
		clientConfig // of an APIService
		Conversion   struct {
			Webhook webhook `json:"webhook"`
		} `json:"conversion"` // of a CRD
	} `json:"spec"`
}

type webhook struct {
	Name         string       `json:"name"`
	ClientConfig clientConfig `json:"clientConfig"`
}

type clientConfig struct {
	URL     string `json:"url"`
	Service struct {
		Namespace string `json:"namespace"`
		Name      string `json:"name"`
	} `json:"service"`
	CABundle []byte `json:"caBundle"`
}

// DeepCopyObject implements runtime.Object.
func (c *Caller) DeepCopyObject() runtime.Object { return new(*c) }

// Callee is a host that an API server calls, and authenticates by its DNS name.
type Callee struct {
	Host     string // NAME.NAMESPACE.svc for a Service
	Webhook  string // the name of an admission webhook, or ""
	CABundle []byte // the roots that the API server trusts for the host, in PEM
	Path     string // the JSON pointer of caBundle in the object
}

// Callees returns the hosts that an API server calls because of the object.
func (c *Caller) Callees() (all []Callee) {
	add := func(w webhook, path string) {
		callee := Callee{Webhook: w.Name, CABundle: w.ClientConfig.CABundle, Path: path + "/caBundle"}
		if s := w.ClientConfig.Service; s.Name != "" {
			callee.Host = s.Name + "." + s.Namespace + ".svc"
		} else if u, err := url.Parse(w.ClientConfig.URL); err == nil {
			callee.Host = u.Hostname()
		}
		if callee.Host != "" {
			all = append(all, callee)
		}
	}
	add(webhook{ClientConfig: c.Spec.clientConfig}, "/spec")
	add(c.Spec.Conversion.Webhook, "/spec/conversion/webhook/clientConfig")
	for i, w := range c.Webhooks {
		add(w, fmt.Sprintf("/webhooks/%d/clientConfig", i))
	}
	return all
}
