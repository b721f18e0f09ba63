package registry

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/kube/podwatch"
	namingkube "github.com/chancery-project/chancery/trust/naming/kube"
)

// typedKinds are read from API servers as protobuf, because they are large or change often. Each has an empty object
// and an empty list.
var typedKinds = map[*Kind][2]runtime.Object{
	Slices: {&discoveryv1.EndpointSlice{}, &discoveryv1.EndpointSliceList{}},
	Nodes:  {&corev1.Node{}, &corev1.NodeList{}},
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
	if slice, ok := in.(*discoveryv1.EndpointSlice); ok {
		o.Value, o.Errors = sliceOf(o, slice)
		if len(o.Errors) == 0 {
			o.named = namingkube.SliceOf(slice)
		}
	}
	return o.finish(nil)
}
