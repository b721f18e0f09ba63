package rotate

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestPlanSummaryClaimsOnlyWhatWasChecked(t *testing.T) {
	var (
		q *chanceryv1.StartRotationRequest
		r *chanceryv1.PlanRotationResponse
		a *assuranceJSON
	)
	note := func(text string) func() { return func() { r.Notes = []string{text} } }
	const known = "at most 1 h, unless"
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
		"busy":       {note("another can start when it finishes"), "cannot start", known, ""},
		"clusters":   {note("gate issuers waits for the gates of each"), "see the notes", "unknown", "unknown"},
		"siblings":   {note("Gate siblings holds distribute"), "see the notes", "unknown", "unknown"},
		"algorithms": {note("gate verifiers would wait: Envoy"), "see the notes", "unknown", "unknown"},
		"stolen key": {func() {
			q.Reason = "compromised"
			r.Breaks = []string{"a name"}
		}, "can start, but it will break", known, "WILL BREAK"},
		"migration": {func() {
			q.ToDomain = "new.example"
			r.Phases = append(r.Phases, &chanceryv1.PlannedPhase{Phase: phaseIssue, WaitsFor: []string{"you"}})
		}, "can start", "plus the time in phase issue", "old IDs"},
	} {
		q = &chanceryv1.StartRotationRequest{Kind: "root"}
		r = &chanceryv1.PlanRotationResponse{Phases: []*chanceryv1.PlannedPhase{{Most: durationpb.New(time.Hour)}}}
		a = &assuranceJSON{Acknowledged: 3, RootUse: &rootUseJSON{}}
		c.change()
		var out strings.Builder
		if err := printPlan(&out, "text", "", q, r, a); err != nil {
			t.Fatal(err)
		}
		got := strings.Split(out.String(), "\n")
		if name == "busy" && strings.Contains(out.String(), "Start it") {
			t.Errorf("it suggests a start that is refused:\n%s", &out)
		}
		for i, want := range []string{c.verdict, c.time, c.risk} {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: got %q, want %q", name, got[i], want)
			}
		}
	}
}
