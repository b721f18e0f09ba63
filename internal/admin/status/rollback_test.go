package status

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/kube/dependents"
)

func TestMissingProxiesAreCriticalWithoutInjection(t *testing.T) {
	for injects, want := range map[bool]checkup.Severity{true: checkup.Warning, false: checkup.Critical} {
		d := &dependents.Damage{Injects: injects}
		if got := judgeDamage(d); len(got) > 0 {
			t.Errorf("without damage: %v", got)
		}
		d.NotInjected.Workloads = 2
		if got := judgeDamage(d); len(got) != 1 || got[0].Severity != want {
			t.Errorf("with injection %t: %v", injects, got)
		}
	}
}

func TestAnUnreadableClusterIsUnknown(t *testing.T) {
	in := new(Installation)
	in.assessRollback(t.Context(), "kubernetes://?kubeconfig="+t.TempDir()+"/missing")
	if len(in.Findings) > 0 || len(in.Unknown) != 1 || !strings.Contains(in.Unknown[0], "unprotected") {
		t.Errorf("got %+v", in)
	}
}
