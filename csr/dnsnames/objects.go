package dnsnames

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
)

// object has the needed fields of a Service, or of an object of kube.CallerKinds. It is immutable.
type object struct {
	metav1.TypeMeta
	metav1.ObjectMeta

	// hosts are those that an API server calls because of the object. It authenticates them by their DNS names, so no
	// workload may have those.
	hosts []string
	Spec  struct { // of a Service
		Type, ClusterIP string
		Selector        map[string]string
	}
}

// DeepCopyObject implements runtime.Object.
func (o *object) DeepCopyObject() runtime.Object { return new(*o) }

// trim reduces a Service or a kube.Caller to an *object.
func trim(in runtime.Object) runtime.Object {
	var o object
	switch in := in.(type) {
	case *corev1.Service:
		o.Namespace = in.Namespace
		o.Name = in.Name
		o.CreationTimestamp = in.CreationTimestamp
		o.Spec.Type = string(in.Spec.Type)
		o.Spec.ClusterIP = in.Spec.ClusterIP
		o.Spec.Selector = in.Spec.Selector
	case *kube.Caller:
		o.Name = in.Name
		for _, callee := range in.Callees() {
			o.hosts = append(o.hosts, callee.Host)
		}
	default:
		return in
	}
	return &o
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
