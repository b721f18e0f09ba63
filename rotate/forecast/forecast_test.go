package forecast

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
)

type rows = []*adminv1.Laggard

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func in(minutes int) *timestamppb.Timestamp {
	return timestamppb.New(now.Add(time.Duration(minutes) * time.Minute))
}

// row is a consumer that renews or expires in some minutes.
func row(id uint64, ends string, minutes int) *adminv1.Laggard {
	return &adminv1.Laggard{
		Consumer: id, Name: ends, Ends: ends, Until: in(minutes), Renewals: []*timestamppb.Timestamp{in(minutes)},
		Interval: durationpb.New(30 * time.Minute), Connected: ends == wait.ByAgent, Skip: string(wait.Consumer(id)),
	}
}

func answer(replica string, lagging, later rows) *adminv1.ListLaggingResponse {
	return &adminv1.ListLaggingResponse{
		Replica: replica, LiveReplicas: []string{"a", "b"}, Laggards: lagging, Later: later, Foreseen: true,
	}
}

func joined(all ...*adminv1.ListLaggingResponse) Consumers { return Join(all) }

func minutes(o Forecast) int {
	if !o.Predictable {
		return -1
	}
	return int(o.End.Sub(now).Round(time.Minute).Minutes())
}

func TestPlansExpectedTime(t *testing.T) {
	p := &chanceryv1.RotationProspect{Time: in(0), Phases: strings.Fields("prepare distribute activate reissue retire")}
	agent := row(1, wait.ByAgent, 24)
	for name, c := range map[string]struct {
		other            *adminv1.ListLaggingResponse
		withoutNow, with int
	}{
		"only agents":               {answer("b", nil, rows{row(2, wait.ByAgent, 10)}), 24, 0},
		"an agent that has moved":   {answer("b", nil, rows{row(1, wait.ByExpiry, 50)}), 24, 0},
		"an agent that is off":      {answer("b", nil, rows{row(2, wait.ByExpiry, 50)}), 70, 50},
		"a client without an agent": {answer("b", nil, rows{row(2, wait.ByCalls, 10)}), 160, 160},
		"one that needs action":     {answer("b", nil, rows{row(2, "", 50)}), -1, -1},
		"a silent replica":          {nil, -1, -1},
	} {
		all := joined(answer("a", nil, rows{agent}), c.other)
		if slow, fast := minutes(OfPlan(p, all, false)), minutes(OfPlan(p, all, true)); slow != c.withoutNow || fast != c.with {
			t.Errorf("%s: %d min, and %d with --now; want %d and %d", name, slow, fast, c.withoutNow, c.with)
		}
	}
}

func TestWaitsOfTheCurrentPhase(t *testing.T) {
	agent := rows{row(1, wait.ByAgent, 24)}
	absent := rows{row(1, wait.ByExpiry, 50)}
	for name, c := range map[string]struct {
		phase          string
		lagging, later rows
		left           int
		ending         string
	}{
		"renewal":   {"reissue", agent, agent, 24, "ends in about 24 min; to end it sooner, run `chancery rotate hurry`"},
		"stuck":     {"distribute", agent, agent, -1, "predicted; correct the program; as a last resort, run `"},
		"absent":    {"distribute", absent, absent, 50, "start its agent, or let its SVID expire; as a last resort"},
		"has moved": {"distribute", absent, agent, 0, ""},
	} {
		o := OfRotation(&chanceryv1.Rotation{
			Phase: c.phase, Since: in(-5), Prospect: &chanceryv1.RotationProspect{Phases: []string{c.phase, "retire"}},
			Gates: []*chanceryv1.Gate{{Name: "consumers", Waits: []*chanceryv1.RotationWait{{Consumer: 1}}}},
		}, joined(answer("a", c.lagging, nil), answer("b", nil, c.later)), now)
		if len(o.Waits) != 1 || minutes(o) != c.left || !strings.Contains(o.Waits[0].Ending(now), c.ending) {
			t.Errorf("%s: %d min left, for %v", name, minutes(o), o.Waits)
		}
	}
}

func TestAMigrationThatHasJustStartedForeseesItsObstacle(t *testing.T) {
	for to, predictable := range map[string]bool{"": true, "new.example": false} {
		o := OfRotation(&chanceryv1.Rotation{
			Phase: "prepare", ToDomain: to, Prospect: &chanceryv1.RotationProspect{Phases: []string{"distribute"}},
		}, Consumers{Foreseen: true, OneDomain: rows{{Name: "web"}}}, now)
		if o.Predictable != predictable {
			t.Errorf("to %q: %+v", to, o)
		}
	}
}

func TestAProgramGetsAMomentAfterItsAgentsRenewal(t *testing.T) {
	for _, reason := range []string{"requested", "now"} {
		for ago, late := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
			program := row(1, wait.ByAgent, 0)
			program.Renewals[0] = timestamppb.New(now.Add(-ago))
			o := OfRotation(&chanceryv1.Rotation{
				Phase: "reissue", Reason: reason, Since: in(-20), Prospect: new(chanceryv1.RotationProspect),
				Gates: []*chanceryv1.Gate{{Name: "consumers"}},
			}, joined(answer("a", rows{program}, nil), answer("b", nil, nil)), now)
			if advice := o.Waits[0].Ending(now); strings.Contains(advice, "rotate skip") != late {
				t.Errorf("reason %s, %s after the renewal: %q", reason, ago, advice)
			}
		}
	}
}
