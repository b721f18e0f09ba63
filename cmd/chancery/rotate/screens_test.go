package rotate

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/forecast"
)

func TestTheBoundNeverPrecedesTheExpectedTime(t *testing.T) {
	for _, latest := range []time.Duration{-time.Hour, 0, 3 * time.Second, time.Hour} {
		s := statusOf(full())
		s.Rotation.Expected = now.Add(time.Second)
		s.Rotation.Latest = new(now.Add(latest))
		got := timing(&s)
		if !strings.Contains(got, "about 5 s left") || strings.Contains(got, "at the latest") != (latest == time.Hour) {
			t.Errorf("%v: %s", latest, got)
		}
	}
}

func TestWrappingKeepsACommandWhole(t *testing.T) {
	got := lines{"if it is late, run `chancery rotate hurry`", "`chancery rotate skip --exited --because TEXT` or not"}
	want := lines{"if it is late, run", "    `chancery rotate hurry`", "`chancery rotate skip --exited",
		"    --because TEXT` or not"}
	if got = got.wrap(30); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestOnlyInAReleaseAMigrationEndsWithHelm(t *testing.T) {
	x := &rotationJSON{FromDomain: "old.example", ToDomain: "new.example", Outcome: "done"}
	for command, want := range map[string]string{
		"": "in each config", "helm upgrade ca": "  helm upgrade ca \\\n    --reset-then-reuse-values --wait \\\n" +
			"    --set trustDomain=new.example\n",
	} {
		got := strings.Join(nextSteps(&statusJSON{helmUpgrade: command}, x), "\n")
		if !strings.Contains(got, want) {
			t.Error(got)
		}
	}
}

func TestOnlyAMigrationBreaksAProxyWithOneDomainsRoots(t *testing.T) {
	c := forecast.Consumers{Foreseen: true}
	c.OneDomain = []*adminv1.Laggard{{Name: "web", Why: "asks", Remedy: "mend"}}
	r := &chanceryv1.PlanRotationResponse{Prospect: &chanceryv1.RotationProspect{Time: at(0)}}
	for to, breaks := range map[string]bool{"": false, "new.example": true} {
		q := &chanceryv1.StartRotationRequest{Kind: "root", ToDomain: to}
		p := planOf(q, r, c)
		got := planLines(q, &p, nil, "", false)
		named := slices.Contains(got, "WILL BREAK: web: asks; mend")
		if named != breaks || p.Predictable == breaks || strings.Contains(got[len(got)-1], "--force") {
			t.Errorf("to %q: %q", to, got)
		}
	}
}
