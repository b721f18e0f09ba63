package agent

import (
	"log/slog"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestAStaleListGivesOnlyACachedPodItsSignal(t *testing.T) {
	web := &pod{uid: "1"}
	web.spec.Store(&podSpec{UID: "1"})
	n := &node{pool: &pool{config: IdentityConfig{Logger: slog.New(slog.DiscardHandler)}}}
	n.pods.add(web)
	for _, step := range []struct{ failure, listed, want string }{
		{"the watch is not synced", "HUP", "HUP"}, {"", "USR1", "USR1"}, {"the watch is not synced", "HUP", "USR1"},
	} {
		n.SetPods(t.Context(), &chanceryv1.NodePods{
			Error: step.failure, Pods: []*chanceryv1.NodePod{{Uid: "1", Signal: &chanceryv1.PodSignal{Name: step.listed}}},
		})
		if got := web.spec.Load().signal.GetName(); got != step.want {
			t.Errorf("%+v: the pod's signal is %q", step, got)
		}
	}
}
