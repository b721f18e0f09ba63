package phases

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
)

func TestEachWaitHasASafeRemedy(t *testing.T) {
	all := []wait.Wait{wait.ForSilentReplica("b", "is stopped"), {Gate: GateConsumers, Consumer: 1}}
	for _, gate := range []string{GateReplicas, GateConsumers, GateVerifiers} {
		all = append(all, wait.Wait{Gate: gate})
	}
	for gate := range awaited {
		all = append(all, wait.Wait{Gate: gate})
	}
	for _, w := range all {
		w.Phase = string(document.PhaseDistribute)
		w = Complete(w)
		if w.Remedy == "" || Complete(w) != w {
			t.Errorf("got %#v", w)
		}
		for _, destructive := range []string{"override", "skip", "forget", "evict"} {
			if strings.Contains(w.Remedy, destructive) {
				t.Errorf("the first remedy of %s is %q", w.Gate, w.Remedy)
			}
		}
		if w.LastResort != "" && !strings.Contains(w.LastResort, "`; then ") {
			t.Errorf("%q has no cost", w.LastResort)
		}
	}
	if w := Complete(all[0]); w.Command != "" {
		t.Errorf("%q does not end the wait for a replica sooner", w.Command)
	}
}
