package simulation

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// extras chooses the steps for programs and undo, which half of the seeds take between the chooser's. It has a random
// stream of its own, so that it leaves the other half as it is.
type extras struct {
	*rand.Rand
	active, programs bool
	terms            termSteps
	cross, pace      *rand.Rand
}

func newExtras(seed uint64) extras {
	r := rand.New(rand.NewPCG(seed, 2))
	n := r.IntN(6)
	return extras{
		Rand: r, active: n < 3, programs: n < 2, terms: newTermSteps(seed), cross: rand.New(rand.NewPCG(seed, 13)),
		pace: rand.New(rand.NewPCG(seed, 97)),
	}
}

// next returns the steps that follow one of the chooser's operations, usually none.
func (x extras) next(s *sim) []Step {
	steps := append(x.own(s), x.terms.next(s)...)
	status := s.site("main").rotation
	cross := status.CrossCertificate
	rotatesRoot := status.Rotation != nil && status.Rotation.Kind == "root"
	if (cross != nil || rotatesRoot) && x.cross.IntN(8) == 0 {
		served := cross != nil && !cross.Stopped
		steps = append(steps, Step{"cross", "main", map[bool]string{true: "stop", false: "resume"}[served]})
	}
	if status.Rotation != nil && x.pace.IntN(16) == 0 {
		skipID := Step{"skip", "main-vm", "id"}
		steps = append(steps, pick(x.pace, Step{"skip", "main-vm"}, Step{"hurry", "main"}, skipID))
	}
	return steps
}

func (x extras) own(s *sim) (steps []Step) {
	main := s.site("main")
	ahead := slices.ContainsFunc(s.faults, func(f *fault) bool { return f.host != nil && f.host.Clock.Offset() > 0 })
	if !x.active || ahead || x.IntN(4) > 0 || !s.refresh(main) {
		return nil
	}
	lines := x.undo(s, main)
	if x.programs && x.IntN(2) == 0 {
		lines = x.program(s, main)
	}
	for _, line := range lines {
		steps = append(steps, strings.Fields(line))
	}
	return steps
}

func (x extras) undo(s *sim, main *site) []string {
	at := pick(x.Rand, append(s.family(), main, main, main)...).Name
	command := pick(x.Rand, "undo", "undo", "undo", "undo", "rollback", "commit") + " " + at
	switch {
	case main.rotation.Undo != nil || x.IntN(5) == 0:
		return slices.Repeat([]string{command}, pick(x.Rand, 1, 1, 1, 2))
	case main.rotation.Rotation != nil:
		return []string{"await main idle 1m", command}
	}
	return []string{x.rotation(s, "--now"), "await main idle 1m", pick(x.Rand, command, "chores")}
}

func (x extras) rotation(s *sim, flag string) string {
	return "rotate-root main " + (&chooser{Rand: x.Rand}).source(s) + " " + flag
}

func (x extras) program(s *sim, main *site) []string {
	w := pick(x.Rand, slices.DeleteFunc(slices.Clone(s.workloads), func(w *workload) bool {
		return w.program == nil || w.site.gone
	})...)
	program := "program " + w.String()
	switch {
	case !w.program.Reloads():
		return []string{program + " reload"}
	case x.IntN(2) == 0 && main.rotation.Rotation == nil:
		return []string{program + " keep", x.rotation(s, pick(x.Rand, "", "--now")), "chores", "wait 10s"}
	case x.IntN(3) == 0:
		return []string{program + " keep"}
	}
	var steps []string
	if main.rotation.Rotation == nil {
		steps = []string{x.rotation(s, ""), "await main reissue 30s"}
	}
	// The agent notices the failure when it probes with its next SVID.
	return append(steps, program+" lose", "revoke-serial "+w.site.Name+" "+w.String(), "wait 20s")
}
