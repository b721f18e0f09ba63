package dnsnames

import (
	"net/url"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
)

const admissionGroup = "admissionregistration.k8s.io"

// calledKinds are the kinds whose objects make an API server call a host, such as a webhook. The API server
// authenticates that host by its DNS name, so no workload may have the name.
var calledKinds = []*kube.Kind{
	kube.JSONKind[object](admissionGroup, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations", "v1"),
	kube.JSONKind[object](admissionGroup, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations", "v1"),
	kube.JSONKind[object]("apiextensions.k8s.io", "CustomResourceDefinition", "customresourcedefinitions", "v1"),
	kube.JSONKind[object]("apiregistration.k8s.io", "APIService", "apiservices", "v1"),
}

// object has the needed fields of all kinds, so that the schemas of CRDs are never decoded. It is immutable.
type object struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Webhooks []webhook `json:"webhooks"`
	Spec     struct {
		Conversion struct {
			Webhook webhook `json:"webhook"`
		} `json:"conversion"` // of a CRD
		Service serviceRef `json:"service"` // of an APIService

		// Of a Service.
		Type      string            `json:"type"`
		ClusterIP string            `json:"clusterIP"`
		Selector  map[string]string `json:"selector"`
	} `json:"spec"`
}

type webhook struct {
	ClientConfig struct {
		URL     string     `json:"url"`
		Service serviceRef `json:"service"`
	} `json:"clientConfig"`
}

type serviceRef struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// DeepCopyObject implements runtime.Object.
func (o *object) DeepCopyObject() runtime.Object { return new(*o) }

// trim reduces a Service, or an object of calledKinds, to an *object with only the metadata that is needed.
func trim(in runtime.Object) runtime.Object {
	var o object
	if s, isService := in.(*corev1.Service); isService {
		o.ObjectMeta = s.ObjectMeta
		o.Spec.Type = string(s.Spec.Type)
		o.Spec.ClusterIP = s.Spec.ClusterIP
		o.Spec.Selector = s.Spec.Selector
	} else {
		o = *in.(*object)
	}
	o.ObjectMeta = metav1.ObjectMeta{Namespace: o.Namespace, Name: o.Name, CreationTimestamp: o.CreationTimestamp}
	return &o
}

// hosts returns the hosts that an API server calls because of the object.
func (o *object) hosts() (all []string) {
	services := []serviceRef{o.Spec.Service}
	for _, w := range append([]webhook{o.Spec.Conversion.Webhook}, o.Webhooks...) {
		services = append(services, w.ClientConfig.Service)
		if u, err := url.Parse(w.ClientConfig.URL); err == nil && u.Hostname() != "" {
			all = append(all, u.Hostname())
		}
	}
	for _, s := range services {
		if s.Name != "" {
			all = append(all, s.Name+"."+s.Namespace+".svc")
		}
	}
	return all
}

// selects reports whether a Service selects a pod of its namespace.
func (o *object) selects(labels map[string]string) bool {
	for key, want := range o.Spec.Selector {
		if value, ok := labels[key]; !ok || value != want {
			return false
		}
	}
	return len(o.Spec.Selector) > 0 && o.Spec.Type != "ExternalName"
}
