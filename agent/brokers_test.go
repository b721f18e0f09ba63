package agent

import (
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestABrokerFindsAPodByItsCurrentName(t *testing.T) {
	web := &pod{uid: "1"}
	web.spec.Store(&podSpec{UID: "1", Namespace: "shop", Name: "cached"})
	n := &node{pool: new(pool)}
	n.pods.add(web)
	find := func(namespace, name string) *pod { return n.pods.find(namespace, name, "") }
	if find("shop", "cached") != web || find("bank", "cached") != nil {
		t.Error("the pod is not found in its namespace alone")
	}
	n.SetPods(t.Context(), &chanceryv1.NodePods{Pods: []*chanceryv1.NodePod{{Uid: "1", Namespace: "shop", Name: "web"}}})
	if find("shop", "web") != web || find("shop", "cached") != nil {
		t.Error("the new list has no effect")
	}
}
