package podauth

import (
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestInspectorKnowsNoPodWithoutAWatch(t *testing.T) {
	in := newCluster(t, Config{JWKSFile: tokentest.File(t, tokentest.KeySet(t, "p256"))}).Inspector
	hash := csr.PodHash("Kubernetes", "uid-0")
	isWatched, _ := in.PodsKnown()
	_, found := in.PodByHash(hash)
	_, known := in.Running(hash, "foo", "web")
	if isWatched || found || known || len(in.Pods()) > 0 || in.AccountDeleted("foo", "web") ||
		in.InspectPod(t.Context(), "foo", "web-0").Watched {
		t.Error("it claims to know a pod or an account")
	}
}

func TestInspectorOmitsThePodsOfANodeThatIsGivenUp(t *testing.T) {
	watched(t, func(w watching) {
		hash := [16]byte(csr.PodHash("Kubernetes", "uid-0"))
		in := w.c.Inspector
		if in.LivePod(hash) == nil || len(in.LivePodsOn("node-1")) != 1 {
			w.Error("the pod is not live")
		}
		w.s.nodes.put("node-1", corev1.ConditionFalse, taintShutdown)
		synctest.Wait()
		if in.LivePod(hash) != nil || len(in.LivePodsOn("node-1")) > 0 || len(in.Pods()) != 1 {
			w.Error("want the pod listed, but not live")
		}
	}, withNode)
}
