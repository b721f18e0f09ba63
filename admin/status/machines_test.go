package status

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// pairWithMachines has three machines: one at each replica, and vm, which neither has seen for ten minutes.
func pairWithMachines() []*Answer {
	pair := healthyPair()
	for i, a := range pair {
		a.Agents.Expected = nil
		a.Agents.Machines = &adminv1.MachineSurvey{
			Enrolled: 3, Grace: durationpb.New(2 * time.Minute), Lag: durationpb.New(time.Hour),
			Unconnected: []*adminv1.UnconnectedMachine{
				{Name: "vm", UnseenSeconds: 600}, {Name: fmt.Sprint("other-", i), UnseenSeconds: 3000},
			},
		}
	}
	return pair
}

func TestAbsentMachines(t *testing.T) {
	type surveys = []*adminv1.MachineSurvey
	each := func(change func(*adminv1.MachineSurvey)) func([]*Answer, surveys) {
		return func(_ []*Answer, s surveys) { change(s[0]); change(s[1]) }
	}
	old := each(func(s *adminv1.MachineSurvey) { s.Unconnected[0].UnseenSeconds = 7200 })
	restart := func(a *Answer) { a.State.Started = new(a.State.Time.Add(-time.Minute)) }
	for _, c := range []struct {
		name                    string
		change                  func([]*Answer, surveys)
		asked                   int
		count, finding, unknown string
	}{
		{"absent", func([]*Answer, surveys) {}, 2, "2 of 3", "machine.absent", ""},
		{"just left one replica", func(_ []*Answer, s surveys) { s[1].Unconnected[0].UnseenSeconds = 9 },
			2, "2 of 3", "", "may be starting: vm, last seen"},
		{"connected to one replica", func(_ []*Answer, s surveys) { s[1].Unconnected = s[1].Unconnected[1:] }, 2, "3 of 3", "", ""},
		{"a replica has lost its contacts", func(a []*Answer, _ surveys) { restart(a[1]) }, 2, "2 of 3", "", "vm"},
		{"long absent while a replica restarts", func(a []*Answer, s surveys) { old(a, s); restart(a[1]) },
			2, "2 of 3", "machine.absent", ""},
		{"after an outage", func(a []*Answer, s surveys) { old(a, s); restart(a[0]); restart(a[1]) }, 2, "2 of 3", "", "vm"},
		{"one replica asked", func([]*Answer, surveys) {}, 1, "1 of 3", "", "2 of 3 machines not seen"},
		{"one replica asked, long absent", old, 1, "1 of 3", "machine.absent", "1 of 3 machines not seen"},
		{"contacts are not stored", func(a []*Answer, s surveys) { old(a, s); s[0].Lag = nil }, 1, "1 of 3", "", "2 of 3 machines"},
		{"no survey of machines", func(a []*Answer, _ surveys) { a[1].Agents.Machines = nil }, 2, "1 of 3", "", "2 of 3 machines not seen"},
		{"with a lifetime", each(func(s *adminv1.MachineSurvey) { s.Unconnected[0].Expires = true }), 2, "2 of 3", "", ""},
		{"purged", each(func(s *adminv1.MachineSurvey) { s.Purged = true }), 2, "2 of 3", "", ""},
		{"purged, but all are absent", each(func(s *adminv1.MachineSurvey) {
			s.Purged = true
			s.Enrolled = 2
			s.Unconnected[1].Name = "web"
		}), 2, "0 of 2", "machine.absent", ""},
		{"missed a recovery", each(func(s *adminv1.MachineSurvey) {
			s.Purged = true
			s.Unconnected[0] = &adminv1.UnconnectedMachine{Name: "vm", Expires: true, MissedRecovery: true}
		}), 2, "2 of 3", "recovery.absent-machines", ""},
		{"returned to one replica", func(_ []*Answer, s surveys) { s[0].Unconnected[0].MissedRecovery = true },
			2, "2 of 3", "machine.absent", ""},
	} {
		pair := pairWithMachines()
		c.change(pair, surveys{pair[0].Agents.Machines, pair[1].Agents.Machines})
		in := Assess(pair[:c.asked], nil)
		finding := ""
		unknown := ""
		for _, f := range in.Findings {
			if finding += f.ID; !strings.Contains(f.Problem, "vm, last seen 2") {
				t.Errorf("%s: %+v", c.name, f)
			}
		}
		for _, line := range in.Unknown {
			if strings.Contains(line, "machines") {
				unknown += line
			}
		}
		if in.Presence[Machines].String() != c.count || finding != c.finding || !strings.Contains(unknown, c.unknown) ||
			(unknown == "") != (c.unknown == "") {
			t.Errorf("%s: %+v", c.name, in)
		}
	}
}

func TestEveryAbsentMachineIsListed(t *testing.T) {
	pair := pairWithMachines()
	for _, a := range pair {
		s := a.Agents.Machines
		for i := range 100_000 {
			s.Unconnected = append(s.Unconnected, &adminv1.UnconnectedMachine{Name: fmt.Sprint("m", i), MissedRecovery: true})
			s.Enrolled++
		}
	}
	in := Assess(pair, nil)
	if len(in.AbsentMachines) != 100_001 || len(in.Findings) != 2 || !strings.Contains(in.Findings[0].Problem, "and 99995 more") {
		t.Errorf("%d machines, %.500v", len(in.AbsentMachines), in.Findings)
	}
}

func TestPresence(t *testing.T) {
	pair := healthyPair()
	now := pair[0].State.Time
	earlier := pair[0].State.Time.Add(-time.Hour)
	peer := func(name string, tried *time.Time, failure string) health.Federated {
		return health.Federated{TrustDomain: name, URL: "https://" + name, Since: &earlier, LastTry: tried, Error: failure}
	}
	imported := health.Federated{TrustDomain: "imported", Since: &earlier}
	pair[0].State.Federation = []health.Federated{peer("up", nil, ""), peer("down", &now, "refused"), peer("new", nil, ""), imported}
	pair[1].State.Federation = []health.Federated{peer("up", &now, ""), peer("down", &earlier, ""), peer("new", nil, ""), imported}
	pair[1].Clusters = []*adminv1.DownstreamCluster{
		{Name: "east", Follows: true, Connected: true, LastContact: timestamppb.New(now)},
		{Name: "west", Follows: true, LastContact: timestamppb.New(earlier)}, {Name: "independent"},
	}
	in := Assess(pair, nil)
	in.AssessClusters(pair)
	if got := fmt.Sprint(in.Presence); got != "map[clusters:1 of 2 nodes:1 of 1 peers:1 of 3 replicas:2 of 2]" {
		t.Error(got)
	}
	if unknown := strings.Join(in.Unknown, "\n"); !strings.Contains(unknown, "endpoint of new") || strings.Contains(unknown, "of up") {
		t.Error(unknown)
	}
}

func TestOneEnrollmentAtTwoReplicas(t *testing.T) {
	for enrollments, want := range map[[2]string]int{{"a", "a"}: 1, {"a", "b"}: 0, {"a", ""}: 0, {"", ""}: 0} {
		pair := pairWithMachines()
		for i, a := range pair {
			a.Agents.Agents = []*adminv1.SurveyedAgent{{Key: "machine vm", LastingEnrollment: enrollments[i]}}
		}
		if all := fmt.Sprint(Assess(pair, nil).Findings); strings.Count(all, "machine.copied") != want {
			t.Errorf("%q: %s", enrollments, all)
		}
	}
}
