package podauth

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestChoicesOfAPodThatTheWatchHasNotSeenYet(t *testing.T) {
	watched(t, func(w watching) {
		w.s.with(func() { w.s.lag = true })
		p := podAs("web-1", "uid-1", "node-1", "web")
		p.Annotations = map[string]string{"chancery.dev/key-type": "rsa"}
		w.s.put(p)
		check := func(name, uid, want string, code codes.Code, reason string) {
			t.Helper()
			got, err := w.c.PodChoices(w.Context(), "foo", name, "node-1", csr.PodHash("Kubernetes", uid))
			if tokentest.WantDenial(w, err, code, reason); got.KeyType != want {
				w.Errorf("pod %q with UID %s has chosen %q; want %q", name, uid, got.KeyType, want)
			}
		}
		check("web-1", "uid-1", "rsa", 0, "")
		check("", "uid-1", "rsa", 0, "")
		w.s.with(func() { w.s.down = true })
		check("", "uid-1", "", codes.Unavailable, csr.ReasonPodUnknown)
		check("web-0", "uid-0", "", 0, "") // a known pod needs no lookup
	})
}
