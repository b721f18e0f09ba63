package forecast

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
)

func TestATheftWaitsTenMinutesForAnAbsentConsumer(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(start.Add(d)) }
	for name, c := range map[string]struct {
		absentUntil  *timestamppb.Timestamp
		absent       bool
		expiry, want time.Duration
	}{
		"absent":          {in(10 * time.Minute), true, time.Hour, 10 * time.Minute},
		"expires earlier": {in(10 * time.Minute), true, 5 * time.Minute, 5 * time.Minute},
		"running":         {in(10 * time.Minute), false, time.Hour, time.Hour},
		"no theft":        {nil, true, time.Hour, time.Hour},
	} {
		p := &chanceryv1.RotationProspect{
			Time: in(0), Phases: []string{"prepare", "distribute", "activate", "reissue", "retire"}, AbsentUntil: c.absentUntil,
		}
		row := &adminv1.Laggard{Ends: wait.ByExpiry, Until: in(c.expiry), Absent: c.absent}
		f := OfPlan(p, Consumers{Later: []*adminv1.Laggard{row}, Foreseen: true}, true)
		if got := f.End.Sub(start).Round(time.Minute); got != c.want || !f.Predictable {
			t.Errorf("%s: it ends after %s: %+v", name, got, f.Waits)
		}
	}
}
