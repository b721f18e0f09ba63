package podauth

import (
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/csr"
)

func TestPodGone(t *testing.T) {
	watched(t, func(w watching) {
		hash := csr.PodHash(w.c.name, string(testPod().UID))
		if w.c.Index.PodGone(hash) || w.c.Index.PodGone(csr.PodHash(w.c.name, "not seen yet")) || w.c.Index.PodGone(nil) {
			w.Error("a pod that may be running counts as gone")
		}
		w.s.remove("foo", "web-0")
		if synctest.Wait(); !w.c.Index.PodGone(hash) {
			w.Error("a deleted pod does not count as gone")
		}
	})
}
