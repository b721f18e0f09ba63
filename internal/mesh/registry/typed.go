package registry

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/kube/podwatch"
	namingkube "github.com/chancery-project/chancery/trust/naming/kube"
)

// typedKinds are those that the cluster's view decodes.
var typedKinds = map[*Kind]*kube.Kind{
	Services: kube.Services, Slices: kube.Slices, Namespaces: kube.Namespaces, Nodes: kube.Nodes,
}

// decodeTyped is Decode for one of typedKinds.
func decodeTyped(cluster string, kind *Kind, in metav1.Object) *Object {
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
		o.named = namingkube.SliceOf(in)
	case *corev1.Service:
		o.Value, o.Errors = serviceOf(&in.Spec)
		o.named = namingkube.ServiceOf(in)
	}
	return o.finish(nil)
}
