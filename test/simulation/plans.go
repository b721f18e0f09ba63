package simulation

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// Timing compares a rotation with its plan, in seconds.
type Timing struct {
	Command        string
	Expected, Took float64
}

// asPlanned plans a rotation or a migration, runs it to its end, and records how long it took.
func (s *sim) asPlanned(c *site, args []string) bool {
	group := map[string][]string{"rotate": {"rotate"}, "migrate": {"trust", "migrate"}}[args[0]]
	command := func(verb string) []string { return slices.Concat(group, []string{verb}, args[1:]) }
	var plan struct {
		ExpectedSeconds, MostSeconds float64
		Predictable                  bool
	}
	if !s.query(c, &plan, command("plan")...) || !plan.Predictable {
		return false
	}
	if text := s.run(c, command("plan")...).text(); strings.Count(strings.TrimSpace(text), "\n") >= 20 {
		s.fail("plan", "the plan has more than 20 lines:\n%s", text)
	}
	started, _ := s.startRotation(c, command("start")...)
	if started == nil {
		return false
	}
	s.awaitPhase(c, []string{"idle", fmt.Sprint(plan.MostSeconds+10, "s")})
	var status struct {
		Past []struct {
			ID             string
			Started, Ended time.Time
		}
	}
	took := math.MaxFloat64
	if s.query(c, &status, "rotate", "status") && len(status.Past) > 0 && status.Past[0].ID == started.ID {
		took = status.Past[0].Ended.Sub(status.Past[0].Started).Seconds()
	}
	if took > plan.MostSeconds {
		s.fail("plan", "the rotation has not ended within its bound of %.0f s", plan.MostSeconds)
	}
	s.result.Timings = append(s.result.Timings, Timing{strings.Join(args, " "), plan.ExpectedSeconds, took})
	return true
}

// Plans checks in healthy worlds that nine of ten rotations end within 20% or 30 s of the time that their plans expect.
func Plans(t *testing.T, worlds int) {
	var all, missed int
	for seed := range worlds {
		r := rand.New(rand.NewPCG(uint64(seed), 1))
		layout := fmt.Sprintf("world --replicas=%d --ttl=%s", 1+seed%3, pick(r, "10m", "20m", "1h"))
		script := layout + pick(r, "", " --programs")
		for i := range 5 {
			kind := pick(r, "rotate --root", "rotate --root", "rotate --issuer", fmt.Sprintf("migrate --to d%d.example", i))
			script += fmt.Sprintf("\nwait %ds\n%s\nexpect as-planned main %s %s", 30+r.IntN(200),
				pick(r, "chores", "chores", "chores", "mint main"), kind, pick(r, "", "--now"))
		}
		result := Run(t, Job{Script: script})
		if len(result.Failures) > 0 {
			t.Fatal(result.Report())
		}
		for _, x := range result.Timings {
			all++
			late := math.Abs(x.Took-x.Expected) > max(30, x.Expected/5)
			if late {
				missed++
			}
			t.Logf("%s, %s: expected %.0f s, took %.0f s, missed: %v", layout, x.Command, x.Expected, x.Took, late)
		}
	}
	if all != 5*worlds || missed*10 > all {
		t.Errorf("%d of %d rotations missed their expected time", missed, all)
	}
}
