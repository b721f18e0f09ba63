package status

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
)

func TestTheLatestContactWithAHolderCounts(t *testing.T) {
	const invalid = adminv1.WorkloadState_WORKLOAD_STATE_INVALID
	current := func(age time.Duration) *adminv1.Holder {
		return &adminv1.Holder{Key: 1, Age: age.Milliseconds(), Current: 1}
	}
	in := func(state adminv1.WorkloadState, age time.Duration) *adminv1.Holder {
		others := []*adminv1.WorkloadGroup{{State: state, Count: 1}}
		return &adminv1.Holder{Key: 1, Age: age.Milliseconds(), Lifetime: 3600, Others: others}
	}
	at := func(holders ...*adminv1.Holder) *WorkloadsAnswer {
		return &WorkloadsAnswer{Survey: &adminv1.WorkloadSurvey{Holders: holders}}
	}
	lost := func(ago time.Duration) *WorkloadsAnswer {
		return &WorkloadsAnswer{Survey: &adminv1.WorkloadSurvey{UnrecordedBefore: durationpb.New(ago)}}
	}
	type replicas = []*WorkloadsAnswer
	expired := at(in(invalid, 2*time.Hour))
	failed := &WorkloadsAnswer{Err: context.DeadlineExceeded}
	for name, c := range map[string]struct {
		answers replicas
		want    Workloads
	}{
		"expired":           {replicas{expired, at()}, Workloads{Invalid: 1, Complete: true}},
		"renewed elsewhere": {replicas{expired, at(current(time.Minute))}, Workloads{Current: 1, Complete: true}},
		"failing since it moved": {
			replicas{at(current(time.Minute)), at(in(invalid, 0))}, Workloads{Invalid: 1, Complete: true},
		},
		"moving":                 {replicas{at(current(0)), at(current(0))}, Workloads{Current: 1, Complete: true}},
		"two agents of one node": {replicas{at(current(0), current(0))}, Workloads{Current: 2, Complete: true}},
		"a failed survey":        {replicas{expired, failed}, Workloads{Unknown: 1}},
		"connected, and failed":  {replicas{at(in(invalid, 0)), failed}, Workloads{Invalid: 1}},
		"just removed":           {replicas{expired, lost(time.Minute)}, Workloads{Unknown: 1, Complete: true}},
		"removed long ago":       {replicas{expired, lost(time.Hour)}, Workloads{Invalid: 1, Complete: true}},
		"issued since the removal": {
			replicas{at(in(invalid, time.Second)), lost(time.Minute)}, Workloads{Invalid: 1, Complete: true},
		},
		"a gateway": {
			replicas{at(in(adminv1.WorkloadState_WORKLOAD_STATE_UNOBSERVED, time.Hour)), lost(0)},
			Workloads{Unobserved: 1, Complete: true},
		},
	} {
		r := CheckWorkloads(c.answers, true)
		incomplete := c.want.Unknown > 0 || !c.want.Complete
		if r.Workloads != c.want || len(r.Findings) != c.want.Invalid || (len(r.Unknown) > 0) != incomplete {
			t.Errorf("%s: got %#v with %v and %q", name, r.Workloads, r.Findings, r.Unknown)
		}
	}
	if r := CheckWorkloads(replicas{expired}, false); r.Workloads != (Workloads{Unknown: 1}) {
		t.Errorf("with a silent replica: %#v", r.Workloads)
	}
}

func TestAFindingNamesTheFirstFewWorkloads(t *testing.T) {
	survey := func(keys []uint64, named bool) *adminv1.WorkloadSurvey {
		s := new(adminv1.WorkloadSurvey)
		for _, key := range keys {
			g := &adminv1.WorkloadGroup{State: adminv1.WorkloadState_WORKLOAD_STATE_UNDELIVERED, Count: 1}
			if named {
				g.Examples = []*adminv1.WorkloadExample{{Text: fmt.Sprint("pod ", key), Restart: "the agent"}}
			}
			s.Holders = append(s.Holders, &adminv1.Holder{Key: key, Others: []*adminv1.WorkloadGroup{g}})
		}
		return s
	}
	a := &WorkloadsAnswer{Survey: survey([]uint64{7, 6, 5, 4, 3, 2, 1}, false)}
	a.describe = func(keys []uint64) (*adminv1.WorkloadSurvey, error) { return survey(keys, true), nil }
	f := CheckWorkloads([]*WorkloadsAnswer{a}, true).Findings[0]
	const want = "pod 1; pod 2; pod 3; pod 4; pod 5; and 2 more. " +
		"Unless another finding has the cause, restart the agent"
	if f.ID != "agent.undelivered" || f.Severity != health.Warning || !strings.HasSuffix(f.Problem, want) {
		t.Errorf("the finding is %+v", f)
	}

	own := func() []health.Finding {
		return []health.Finding{{ID: f.ID, Subject: syncwire.UndeliveredSubject}, {ID: f.ID, Subject: "some agents"}}
	}
	if len(a.WithoutCovered(own())) != 1 || len(new(WorkloadsAnswer).WithoutCovered(own())) != 2 {
		t.Error("a replica's own finding must go exactly if its survey has those workloads")
	}
}
