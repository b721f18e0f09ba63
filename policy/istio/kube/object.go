package kube

import (
	"encoding/json"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/policy/istio"
)

// versions are tried in this order. Istio has served the first since 1.22; the second is older and has the same fields.
var versions = []schema.GroupVersion{{Group: istio.Group, Version: "v1"}, {Group: istio.Group, Version: "v1beta1"}}

// resources are the kinds, by their names in URLs.
var resources = map[string]string{
	istio.KindAuthorization: "authorizationpolicies", istio.KindPeer: "peerauthentications", istio.KindRequest: "requestauthentications",
}

// lastApplied is kubectl's copy of the object within the object.
const lastApplied = "kubectl.kubernetes.io/last-applied-configuration"

// object is a policy as the API server has it.
type object struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Status            status `json:"-"`
	// text is the object without its status, and without what changes when only that does.
	text []byte
}

// wire is an object in JSON.
type wire struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              json.RawMessage `json:"spec"`
	Status            json.RawMessage `json:"status"`
}

// kept is what stays of one.
type kept struct {
	APIVersion string          `json:"apiVersion"`
	Kind       string          `json:"kind"`
	Metadata   meta            `json:"metadata"`
	Spec       json.RawMessage `json:"spec,omitempty"`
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

// UnmarshalJSON keeps the JSON for policy/istio. An unparsable status matters only to its writer, and is treated as
// empty.
func (o *object) UnmarshalJSON(data []byte) error {
	var w wire
	if err := json.Unmarshal(data, &w); err != nil {
		return fmt.Errorf("reading a policy from the API server: %w", err)
	}
	*o = object{TypeMeta: w.TypeMeta, ObjectMeta: w.ObjectMeta}
	if len(w.Status) > 0 {
		if err := json.Unmarshal(w.Status, &o.Status); err != nil {
			o.Status = status{}
		}
	}
	delete(o.Annotations, lastApplied)
	o.ManagedFields = nil
	k := kept{
		APIVersion: w.APIVersion, Kind: w.Kind, Spec: w.Spec,
		Metadata: meta{Name: w.Name, Namespace: w.Namespace, UID: string(w.UID), Generation: w.Generation, Labels: w.Labels, Annotations: o.Annotations},
	}
	if !w.CreationTimestamp.IsZero() {
		k.Metadata.CreationTimestamp = &w.CreationTimestamp
	}
	text, err := json.Marshal(k)
	o.text = text
	return err
}

// DeepCopyObject implements runtime.Object. Nobody changes text or status.
func (o *object) DeepCopyObject() runtime.Object {
	out := *o
	out.ObjectMeta = *o.ObjectMeta.DeepCopy()
	return &out
}

// objects is a list of them.
type objects struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []object `json:"items"`
}

// DeepCopyObject implements runtime.Object.
func (l *objects) DeepCopyObject() runtime.Object {
	out := *l
	out.Items = make([]object, len(l.Items))
	for i := range l.Items {
		out.Items[i] = *l.Items[i].DeepCopyObject().(*object)
	}
	return &out
}
