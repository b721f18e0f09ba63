package forecast

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
)

func TestReadersOfFilesWaitAfterTheLastRenewal(t *testing.T) {
	readers := []*chanceryv1.RotationWait{{Phase: "reissue", Gate: "readers", Lasts: durationpb.New(10 * time.Minute)}}
	agent := rows{row(1, wait.ByAgent, 24)}
	all := joined(answer("a", agent, agent), answer("b", nil, nil))
	p := &chanceryv1.RotationProspect{Time: in(0), Phases: strings.Fields("activate reissue retire"), Later: readers}
	if slow, fast := minutes(OfPlan(p, all, false)), minutes(OfPlan(p, all, true)); slow != 34 || fast != 10 {
		t.Errorf("the plan has %d min, and %d with --now; want 34 and 10", slow, fast)
	}
	r := &chanceryv1.Rotation{
		Phase: "reissue", Since: in(-5), Prospect: &chanceryv1.RotationProspect{Phases: []string{"reissue", "retire"}},
		Gates: []*chanceryv1.Gate{{Name: "consumers"}, {Name: "readers", Waits: readers}},
	}
	if left := minutes(OfRotation(r, all, now)); left != 34 {
		t.Errorf("%d min are left; want 34", left)
	}
}

func TestPollersAreWaitedForUnlessTheRotationIsUrgent(t *testing.T) {
	agent := rows{row(1, wait.ByAgent, 44)}
	all := joined(answer("a", nil, agent), answer("b", nil, nil))
	for phases, want := range map[string]int{"distribute activate reissue retire": 64, "distribute activate reissue": 44} {
		p := &chanceryv1.RotationProspect{
			Time: in(0), Phases: strings.Fields(phases), Polling: durationpb.New(20 * time.Minute),
		}
		planned := OfPlan(p, all, false)
		if slow, fast := minutes(planned), minutes(OfPlan(p, all, true)); slow != want || fast != 0 {
			t.Errorf("%s: the plan has %d min, and %d with --now; want %d and 0", phases, slow, fast, want)
		}
		for _, w := range planned.Waits {
			if strings.Contains(w.Remedy, hurry) || (w.Command == hurry && !strings.Contains(w.LastResort, "poll")) {
				t.Errorf("%s: hurrying is offered as safe: %+v", phases, w)
			}
		}
	}
}
