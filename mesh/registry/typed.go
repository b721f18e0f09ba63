package registry

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/namingwatch"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// typedKinds are the kinds that are watched as Kubernetes' Go types instead of as raw JSON, by resource name.
var typedKinds = map[string]*kube.Kind{
	"services": kube.Services, "endpointslices": kube.Slices, "namespaces": kube.Namespaces, "nodes": kube.Nodes,
}

// decodeTyped returns the same as Decode, for an object of typedKinds that the watch has already decoded.
func decodeTyped(cluster string, kind *Kind, in metav1.Object) *Object {
	if !slices.Contains(builtIn, kind) { // another package's Kind for this resource, whose Parse needs JSON
		data, _ := json.Marshal(in) // an API type always encodes
		return Decode(cluster, kind, data, "")
	}
	o := &Object{
		Key: Key{cluster, kind, Name{podwatch.Intern(in.GetNamespace()), in.GetName()}}, UID: string(in.GetUID()),
		Created: in.GetCreationTimestamp().UTC(), Labels: podwatch.InternEntries(in.GetLabels()),
		Annotations: podwatch.MeshEntries(in.GetAnnotations()),
	}
	if kind.ClusterScoped {
		o.Namespace = ""
	}
	switch in := in.(type) {
	case *discoveryv1.EndpointSlice:
		o.Value, o.Errors = sliceOf(o, in)
		o.named = namingwatch.SliceOf(in)
	case *corev1.Service:
		o.Value, o.Errors = serviceOf(&in.Spec)
		o.named = namingwatch.ServiceOf(in)
	}
	return o.finish(nil)
}
