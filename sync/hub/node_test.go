package hub

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestEncodedPodsHaveEveryField(t *testing.T) {
	pod := &chanceryv1.NodePod{
		Uid: "u", Namespace: "shop", Name: "cart", ServiceAccount: "sa", Probe: "8443", Ip: "10.0.0.7", KeysInMemory: "true",
		Labels: map[string]string{"app": "cart", "empty": "", "long": strings.Repeat("x", 600)},

		Registrations: []*chanceryv1.PodRegistration{{Hint: "first"}, {}},
	}
	full := &chanceryv1.NodePods{Node: "n", Error: "late", Pods: []*chanceryv1.NodePod{pod, {Uid: "v"}}}
	for _, m := range []proto.Message{pod, full} {
		fields := m.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			if !m.ProtoReflect().Has(fields.Get(i)) {
				t.Errorf("add %s to encodePods and to this test", fields.Get(i).FullName())
			}
		}
	}
	for _, list := range []*chanceryv1.NodePods{full, {}} {
		var got chanceryv1.SyncUpdate
		err := proto.Unmarshal(encodePods(list).Materialize(), &got)
		if err != nil || !proto.Equal(&got, &chanceryv1.SyncUpdate{Node: list}) {
			t.Errorf("got %v, error %v; want %v", &got, err, list)
		}
	}
	relabeled := proto.CloneOf(full)
	relabeled.Pods[0].Labels["app"] = "other"
	if !samePods(full, proto.CloneOf(full)) || samePods(full, relabeled) || samePods(full, nil) {
		t.Error("samePods differs from proto.Equal")
	}
}
