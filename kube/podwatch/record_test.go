package podwatch

import (
	"fmt"
	"net/netip"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func replica(name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop", Name: name, UID: types.UID("uid-" + name), ResourceVersion: "7",
			CreationTimestamp: metav1.Unix(1000, 0),
			Labels:            map[string]string{"app": "cart", "pod-template-hash": "5d"},
			Annotations:       map[string]string{"sidecar.istio.io/status": "{}", "checksum": name},
			OwnerReferences:   []metav1.OwnerReference{{Kind: "ReplicaSet", Name: "cart-5d"}},
			ManagedFields:     []metav1.ManagedFieldsEntry{{Manager: "kubelet"}},
		},
		Spec: corev1.PodSpec{
			ServiceAccountName: "cart", NodeName: "node-1", HostNetwork: true,
			Containers: []corev1.Container{{Name: "app", Ports: []corev1.ContainerPort{{ContainerPort: 80}}}},
		},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: "10.0.0.1", PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}, {IP: "fd00::1"}},
			Conditions: []corev1.PodCondition{
				{Type: corev1.ContainersReady, Status: corev1.ConditionFalse},
				{Type: corev1.PodReady, Status: corev1.ConditionTrue},
			},
		},
	}
}

func meshWatch() *Watch {
	w := New(Config{})
	w.Need(Needs{Mesh: true})
	return w
}

func TestBriefDecodingLosesNothingOfARecord(t *testing.T) {
	w := meshWatch()
	deleted := replica("b")
	deleted.DeletionTimestamp = new(metav1.Unix(2000, 0))
	for _, o := range []*corev1.Pod{replica("a"), deleted, {}} {
		data, err := o.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		var brief briefPod
		if err := brief.Unmarshal(data); err != nil {
			t.Fatal(err)
		}
		if got, want := w.Record(&brief.Pod), w.Record(o); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if brief.ResourceVersion != o.ResourceVersion || brief.Spec.Containers != nil || brief.ManagedFields != nil {
			t.Errorf("decoded %+v", brief)
		}
		if new(briefPod).Unmarshal(data[:len(data)-1]) == nil {
			t.Error("a truncated pod was decoded")
		}
	}
	p := w.Record(replica("a"))
	got := fmt.Sprintln(p.Namespace, p.Name, p.UID, p.Account, p.Node, p.Addresses, p.Running, p.Ready, p.HostNetwork,
		p.OwnerKind, p.OwnerName, p.Annotations, p.Created().Unix())
	want := "shop a uid-a cart node-1 [10.0.0.1 fd00::1] true true true Deployment cart " +
		"map[sidecar.istio.io/status:{}] 1000\n"
	if got != want {
		t.Errorf("got %swant %s", got, want)
	}
	if p = w.Record(deleted); p.Ready {
		t.Error("a pod that is being deleted is ready")
	} else if at, ok := p.Deletion(); !ok || !at.Equal(time.Unix(2000, 0)) {
		t.Errorf("its deletion is at %v", at)
	}
}

func TestReplicasShareATemplate(t *testing.T) {
	w := meshWatch()
	a := w.Record(replica("a"))
	if b := w.Record(replica("b")); a.Template != b.Template {
		t.Error("two replicas have their own templates")
	}
	for i, change := range []func(*corev1.Pod){
		func(o *corev1.Pod) { o.Namespace = "bank" },
		func(o *corev1.Pod) { o.Spec.ServiceAccountName = "admin" },
		func(o *corev1.Pod) { o.Spec.HostNetwork = false },
		func(o *corev1.Pod) { o.Labels = map[string]string{"appc": "art", "pod-template-hash": "5d"} },
		func(o *corev1.Pod) { o.Annotations["sidecar.istio.io/status"] = "[]" },
		func(o *corev1.Pod) { o.OwnerReferences[0].Kind = "Job" },
		func(o *corev1.Pod) { o.Annotations["chancery.dev/key-type"] = "rsa" },
	} {
		o := replica("a")
		if change(o); w.Record(o).Template == a.Template {
			t.Errorf("change %d gives the same template", i)
		}
	}
}

func TestOnlyASidecarThatSaysSoRenewsOnDemand(t *testing.T) {
	w := New(Config{}) // keeps no annotations, so only the field tells the templates apart
	plain := w.Record(replica("a"))
	for value, want := range map[string]bool{"false": true, "true": false, "": false, "never": false} {
		o := replica("b")
		o.Annotations["chancery.dev/renews"] = value
		data, err := o.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		var brief briefPod
		if err := brief.Unmarshal(data); err != nil {
			t.Fatal(err)
		}
		if p := w.Record(&brief.Pod); p.OnDemand != want || (p.Template == plain.Template) == want {
			t.Errorf("with %q, the template is %+v", value, p.Template)
		}
	}
}

func TestOnlyRelevantUpdatesAreChanges(t *testing.T) {
	changes := 0
	w := New(Config{Changed: func(c []Change) { changes += len(c) }})
	w.Need(Needs{Mesh: true})
	o := replica("a")
	w.Put(w.Record(o))
	o.Status.Message = "restarted"
	o.Annotations["checksum"] = "other"
	w.Put(w.Record(o))
	w.Replace([]*Pod{w.Record(o)})
	if changes != 1 {
		t.Errorf("%d changes; want 1", changes)
	}
	o.Status.PodIP = "10.0.0.2"
	o.Status.PodIPs = nil
	if w.Put(w.Record(o)); changes != 2 || w.Get("shop", "a").Addresses[0] != netip.MustParseAddr("10.0.0.2") {
		t.Errorf("%d changes, and the pod is %+v", changes, w.Get("shop", "a"))
	}
}

func TestOversizedMetadataIsNotKept(t *testing.T) {
	w := meshWatch()
	large := strings.Repeat("x", MaxMetadata)
	o := replica("a")
	o.Annotations["sidecar.istio.io/status"] = large
	if p := w.Record(o); p.Annotations != nil || p.MetadataSize <= MaxMetadata || p.Labels["app"] != "cart" {
		t.Errorf("with large annotations: %d bytes, labels %v", p.MetadataSize, p.Labels)
	}
	o.Labels["large"] = large
	if p := w.Record(o); p.Labels != nil || !p.LabelsDropped {
		t.Errorf("%d large labels are kept", len(p.Labels))
	}
	if w.Need(Needs{Ports: true}); w.Record(o).Labels["app"] != "cart" {
		t.Error("without its labels, the pod would escape the selectors of port policies")
	}
}

func TestUnusedTemplatesAreForgotten(t *testing.T) {
	w := meshWatch()
	for i := range 2000 {
		o := replica("a")
		o.Labels["job"] = fmt.Sprint(i)
		if w.Record(o); i%100 == 0 {
			runtime.GC()
		}
	}
	if n := len(w.templates.known); n > 1000 {
		t.Errorf("%d templates are remembered", n)
	}
}
