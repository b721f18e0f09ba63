package podwatch

import (
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestDetailsAreKeptOnlyOnRequest(t *testing.T) {
	o := replica("web-0")
	o.GenerateName = "web-"
	o.Spec.Hostname = "web-0"
	o.Spec.Subdomain = "peers"
	o.Annotations = map[string]string{"a": "b", corev1.LastAppliedConfigAnnotation: strings.Repeat("x", maxDetails)}
	o.Spec.Containers = []corev1.Container{{Name: "app", Image: "web:1", Args: []string{"secret"}}}
	if p := meshWatch().Record(o); p.optional != nil || p.Details() != nil {
		t.Errorf("without the need, a record has %+v", p.optional)
	}
	w := New(Config{})
	decoded := new(detailedPod)
	w.Need(Needs{Details: true})
	data, _ := o.Marshal()
	if err := decoded.Unmarshal(data); err != nil {
		t.Fatal(err)
	}
	var want corev1.Pod
	want.GenerateName = "web-"
	want.OwnerReferences = o.OwnerReferences
	want.Annotations = map[string]string{"a": "b"}
	want.Spec = corev1.PodSpec{
		Hostname: "web-0", Subdomain: "peers", Containers: []corev1.Container{{Name: "app", Image: "web:1"}},
	}
	first := w.Record(&decoded.Pod)
	if w.Put(first); !reflect.DeepEqual(first.Details(), &want) || w.Record(o) != first {
		t.Errorf("got %v", first.Details())
	}
	o.Name = "web-1"
	o.UID = "another"
	if w.Record(o).optional != first.optional {
		t.Error("replicas do not share their details")
	}
	o.Annotations["a"] = strings.Repeat("x", maxDetails)
	if p := w.Record(o); p.HasDetails() || p.Details() != nil || p.SameDetails(first) {
		t.Error("oversized details are kept")
	}
}
