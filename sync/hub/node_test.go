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
	for _, list := range []*chanceryv1.NodePods{full, {}} {
		var got chanceryv1.SyncUpdate
		err := proto.Unmarshal(encodePods(list).Materialize(), &got)
		if err != nil || !proto.Equal(&got, &chanceryv1.SyncUpdate{Node: list}) {
			t.Errorf("got %v, error %v; want %v", &got, err, list)
		}
	}
	var got chanceryv1.SyncUpdate
	invalid := &chanceryv1.NodePods{Pods: []*chanceryv1.NodePod{{Name: "\xff"}}}
	if err := proto.Unmarshal(encodePods(invalid).Materialize(), &got); err != nil || got.GetNode().GetError() == "" {
		t.Errorf("a list that cannot be encoded arrives as %v, error %v", &got, err)
	}
	relabeled := proto.CloneOf(full)
	relabeled.Pods[0].Labels["app"] = "other"
	if !samePods(full, proto.CloneOf(full)) || samePods(full, relabeled) || samePods(full, nil) {
		t.Error("samePods differs from proto.Equal")
	}
}
