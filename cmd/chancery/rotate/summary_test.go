package rotate

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/forecast"
)

func TestPlanSummaryClaimsOnlyWhatWasChecked(t *testing.T) {
	var (
		q *chanceryv1.StartRotationRequest
		r *chanceryv1.PlanRotationResponse
		a *assuranceJSON
	)
	const known = "about 5 s; at most 1 h"
	for name, c := range map[string]struct {
		change              func()
		verdict, time, risk string
	}{
		"verified":   {func() {}, "no obstacle", known, "none known"},
		"issuer":     {func() { q.Kind = "issuer" }, "no obstacle", known, "roots do not change"},
		"delivered":  {func() { a.Delivered = 2 }, "not every consumer", known, "2 consumers"},
		"unverified": {func() { a.RootUse.Unverified = 1 }, "not every consumer", known, "1 consumer,"},
		"no answer":  {func() { a.Errors = []string{"b: timeout"} }, "not every replica", "unknown", "unknown"},
		"no report":  {func() { a.RootUse.UnknownReplicas = []string{"b"} }, "not every replica", "unknown", "unknown"},
		"no counts":  {func() { a.RootUse = nil }, "not every replica", "unknown", "unknown"},
		"breaks":     {func() { r.Breaks = []string{"a name"} }, "do not start", known, "WILL BREAK"},
		"deadline":   {func() { q.Deadline = durationpb.New(time.Minute) }, "can start", "after 1 min", ""},
		"busy":       {func() { r.Busy = true }, "cannot start", known, ""},
		"open wait": {func() {
			r.Prospect.Later = []*chanceryv1.RotationWait{{Phase: "retire", Why: "in any words"}}
		}, "may not finish", "cannot be predicted", "unknown"},
		"mere note": {func() { r.Notes = []string{"gate issuers waits"} }, "no obstacle", known, "none known"},
		"stolen key": {func() {
			q.Reason = "compromised"
			r.Breaks = []string{"a name"}
		}, "can start, but it will break", "at most 1 h", "WILL BREAK"},
		"migration": {func() { q.ToDomain = "new.example" }, "can start", known, "old IDs"},
	} {
		q = &chanceryv1.StartRotationRequest{Kind: "root"}
		r = &chanceryv1.PlanRotationResponse{Phases: []*chanceryv1.PlannedPhase{{Most: durationpb.New(time.Hour)}}}
		a = &assuranceJSON{Acknowledged: 3, RootUse: &rootUseJSON{}}
		r.Prospect = &chanceryv1.RotationProspect{Time: at(0), Phases: []string{"prepare", "retire"}}
		c.change()
		var out strings.Builder
		p := planOf(q, r, forecast.Consumers{Foreseen: a.complete()})
		if p.Kind == "root" {
			p.Consumers = a
		}
		if err := planLines(q, &p, a, "", false).print(&out); err != nil {
			t.Fatal(err)
		}
		got := strings.Split(out.String(), "\n")
		if name == "busy" && strings.Contains(out.String(), "Start it") {
			t.Errorf("it suggests a start that is refused:\n%s", &out)
		}
		for i, want := range []string{c.verdict, c.time, "assumes", c.risk} {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: got %q, want %q", name, got[i], want)
			}
		}
	}
}
