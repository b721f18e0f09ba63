package watch

import (
	"encoding/json"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	exact "k8s.io/apimachinery/pkg/util/json"
)

// lastApplied is kubectl's copy of the object within the object.
const lastApplied = "kubectl.kubernetes.io/last-applied-configuration"

// maxKept bounds the bytes of an object's status, and of a route's parentRefs. A Reader keeps both for every object.
const maxKept = 64 << 10

// maxParents is well above the 32 that the Gateway API allows.
const maxParents = 1000

// object is a policy as the API server has it.
type object struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Status            status `json:"-"`
	spec              json.RawMessage
	typed             metav1.TypeMeta // a copy of TypeMeta, because client-go clears the embedded one
	unread            bool            // its spec was discarded, because its namespace's lists are too large
}

// wire is the JSON of an object as the API server sends it.
type wire struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              json.RawMessage `json:"spec"`
	Status            json.RawMessage `json:"status"`
}

// kept is the JSON of an object as the parser and the Sink get it; see object.text.
type kept struct {
	APIVersion string                    `json:"apiVersion"`
	Kind       string                    `json:"kind"`
	Metadata   meta                      `json:"metadata"`
	Spec       json.RawMessage           `json:"spec,omitempty"`
	Status     map[string][]parentStatus `json:"status,omitempty"`
}

type meta struct {
	Name              string            `json:"name"`
	Namespace         string            `json:"namespace,omitempty"`
	UID               string            `json:"uid,omitempty"`
	Generation        int64             `json:"generation,omitempty"`
	CreationTimestamp *metav1.Time      `json:"creationTimestamp,omitempty"`
	Labels            map[string]string `json:"labels,omitempty"`
	Annotations       map[string]string `json:"annotations,omitempty"`
}

// UnmarshalJSON keeps the spec as JSON. It matches names case-sensitively, so it decodes only what the API server has
// validated, and a stray "Metadata" neither fails the list nor changes the object. An unparsable or oversized status
// matters only to its writer, and is treated as empty.
func (o *object) UnmarshalJSON(data []byte) error {
	var w wire
	if err := exact.Unmarshal(data, &w); err != nil {
		return fmt.Errorf("reading policy %s/%s from the API server: %w", w.Namespace, w.Name, err)
	}
	*o = object{TypeMeta: w.TypeMeta, ObjectMeta: w.ObjectMeta, spec: w.Spec, typed: w.TypeMeta}
	if len(w.Status) > 0 && len(w.Status) <= maxKept {
		if err := exact.Unmarshal(w.Status, &o.Status); err != nil {
			o.Status = status{}
		}
	}
	delete(o.Annotations, lastApplied)
	o.ManagedFields = nil
	o.OwnerReferences = nil
	o.Finalizers = nil
	return nil
}

// text returns the object as JSON, without its status and the fields that change along with the status, such as
// resourceVersion. For a route, it keeps whether each parent has accepted it, which decides where the route applies.
func (o *object) text(kind *Kind) []byte {
	k := kept{APIVersion: o.typed.APIVersion, Kind: o.typed.Kind, Spec: o.spec, Metadata: meta{
		Name: o.Name, Namespace: o.Namespace, UID: string(o.UID), Generation: o.Generation, Labels: o.Labels,
		Annotations: o.Annotations,
	}}
	if !o.CreationTimestamp.IsZero() {
		k.Metadata.CreationTimestamp = &o.CreationTimestamp
	}
	if kind.isRoute() {
		k.Status = map[string][]parentStatus{"parents": kind.acceptance(o.Status)}
	}
	text, _ := json.Marshal(k) // every part was decoded from JSON
	return text
}

// parents returns a route's spec.parentRefs, as many as fit into maxKept and maxParents.
func (o *object) parents() []json.RawMessage {
	var spec struct {
		ParentRefs []json.RawMessage `json:"parentRefs"`
	}
	_ = exact.Unmarshal(o.spec, &spec) // the parser reports what is wrong
	size := 0
	for i, ref := range spec.ParentRefs {
		if size += len(ref); size > maxKept || i == maxParents {
			return slices.Clone(spec.ParentRefs[:i])
		}
	}
	return spec.ParentRefs
}

// DeepCopyObject implements runtime.Object. The copy shares the spec and status, which are never modified in place.
func (o *object) DeepCopyObject() runtime.Object {
	out := *o
	out.ObjectMeta = *o.ObjectMeta.DeepCopy()
	return &out
}
