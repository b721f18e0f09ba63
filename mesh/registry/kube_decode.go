package registry

import (
	"fmt"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	exact "k8s.io/apimachinery/pkg/util/json"
)

// item is an object as JSON, with the metadata that a watch needs.
type item struct {
	metav1.TypeMeta
	metav1.ObjectMeta
	data []byte
}

// UnmarshalJSON matches names case-sensitively, so it decodes only what the API server has validated. Other errors are
// left to Decode, where they make one object invalid instead of failing the whole list.
func (o *item) UnmarshalJSON(data []byte) error {
	var head struct {
		metav1.TypeMeta `json:",inline"`
		Metadata        struct {
			Name            string            `json:"name"`
			Namespace       string            `json:"namespace"`
			ResourceVersion string            `json:"resourceVersion"`
			Annotations     map[string]string `json:"annotations"`
		} `json:"metadata"`
	}
	m := &head.Metadata
	if err := exact.Unmarshal(data, &head); err != nil {
		return fmt.Errorf("reading %s %s: %w", head.Kind, Name{m.Namespace, m.Name}, err)
	}
	o.TypeMeta = head.TypeMeta
	o.data = slices.Clone(data)
	o.ObjectMeta = metav1.ObjectMeta{
		Name: m.Name, Namespace: m.Namespace, ResourceVersion: m.ResourceVersion, Annotations: m.Annotations,
	}
	return nil
}

func (o *item) DeepCopyObject() runtime.Object { return new(*o) }

// decoded carries an Object through the watch.
type decoded struct {
	metav1.TypeMeta
	*Object
	// forgottenIn is the namespace of a listed object of which nothing is kept. Object is then nil.
	forgottenIn string
}

func (d *decoded) DeepCopyObject() runtime.Object { return d }

// largeObject is the size above which objects are decoded one at a time. Decoding needs many times an object's size,
// and at start all kinds are listed at once.
const largeObject = 64 << 10

var decodingLarge sync.Mutex

// decode converts an object from a watch. The watch may also pass in an earlier result of decode, which is returned as
// it is.
func (f *kindFeed) decode(o runtime.Object) *decoded {
	switch o := o.(type) {
	case *decoded:
		return o
	case *item:
		if len(o.data) > largeObject {
			decodingLarge.Lock()
			defer decodingLarge.Unlock()
		}
		return &decoded{Object: Decode(f.cluster, f.kind, o.data, "")}
	}
	return &decoded{Object: decodeTyped(f.cluster, f.kind, o.(metav1.Object))}
}
