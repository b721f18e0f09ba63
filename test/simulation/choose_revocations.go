package simulation

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// revocationSteps chooses leaks, replicas that cannot publish, and when `siblings` is declared. It has a random stream
// of its own.
type revocationSteps struct {
	*rand.Rand
	undeclared bool
	authors    authorSteps
}

func newRevocationSteps(seed uint64) revocationSteps {
	r := rand.New(rand.NewPCG(seed, 23))
	return revocationSteps{r, r.IntN(2) == 0, authorSteps{rand.New(rand.NewPCG(seed, 41))}}
}

// first returns the steps before the first operation, while the world is calm and has no CRLs.
func (x revocationSteps) first(s *sim) []Step {
	if x.IntN(2) == 0 {
		return x.choose(s)
	}
	return nil
}

func (x revocationSteps) next(s *sim) []Step {
	if x.IntN(6) == 0 {
		return x.choose(s)
	}
	return x.authors.next(s)
}

// choose returns one of the sequences that apply.
func (x revocationSteps) choose(s *sim) (steps []Step) {
	main := s.site("main")
	at := pick(x.Rand, s.family()...)
	steal := "leak-svid " + at.Name + "-pod " + pick(x.Rand, "1", "2", "5")
	revoke := func(c *site, pod string) string {
		if c.parent != nil && x.IntN(3) == 0 {
			c = c.parent
		}
		return "revoke-leak " + c.Name + " " + pod
	}
	options := [][]string{{steal, pick(x.Rand, "wait 1s", revoke(at, at.Name+"-pod"))}}
	if i := slices.IndexFunc(s.leaks, func(l *leak) bool { return !l.revoked && !l.victim.site.gone }); i >= 0 {
		options = [][]string{{revoke(s.leaks[i].victim.site, s.leaks[i].victim.String())}}
	}
	if len(at.Replicas) > 1 && s.isCalm(at) {
		causes := []string{"full-disk", "refusing-store", "hanging-store"}
		if at.Source.Kind == "key-store" {
			causes = append(causes, "refusing-keys", "hanging-keys")
		}
		strand := []string{"strand " + at.Name + " " + pick(x.Rand, causes...) + " " + pick(x.Rand, "30s", "30s", "2m")}
		options = append(options, strand, strand)
	}
	if main.mayHold() && main.Source.Root != nil {
		revoke := pick(x.Rand, "revoke-serial", "revoke-identity") + " main " + pick(x.Rand, "main-pod", "main-vm")
		options = append(options, []string{revoke}, []string{revoke, "declare-siblings main"})
	}
	for _, line := range pick(x.Rand, options...) {
		steps = append(steps, strings.Fields(line))
	}
	return steps
}
