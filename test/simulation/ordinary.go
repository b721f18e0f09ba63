package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// The ordinary profile has what a normal year brings, in small worlds. It keeps every check, and must always be clean.
// It has no wrong clock, theft, sibling or restore.

// ordinarySteps are the operations of the ordinary profile.
var ordinarySteps = []string{
	"wait", "chores", "await", "fix-sources",
	"rotate-issuer", "new-issuer", "rotate-root", "replace-root", "migrate", "rename-domain", "rotate-jwt-key",
	"share", "pause", "resume", "abort", "rollback", "undo", "commit", "skip", "hurry", "cross",
	"revoke-identity", "restore-identity", "revoke-serial", "revoke-node", "revoke-all",
	"evict", "enroll", "registration", "join-token", "admin-cert", "mint", "job", "program",
	"backup", "reload", "set-lifetime", "restart", "kill", "partition", "fail-store", "fill-disk",
}

func isOrdinary(step Step) bool { return slices.Contains(ordinarySteps, step[0]) }

// onlyOrdinary removes the other steps from a stream.
func onlyOrdinary(next func(*sim) []Step) func(*sim) []Step {
	return func(s *sim) []Step {
		return slices.DeleteFunc(next(s), func(step Step) bool { return !isOrdinary(step) })
	}
}

// ordinaryLayout returns one CA, half of which have replicas, and a fifth a cluster below them.
func ordinaryLayout(r *rand.Rand) Layout {
	l := Layout{
		Replicas: pick(r, 0, 0, 2, 3), Source: pick(r, "sealed", "sealed", "sealed", "key-store", "files", "parent"),
		TTL: 3 * time.Minute, IssuerLifetime: 24 * time.Hour,
	}
	if r.IntN(5) == 0 {
		l.Clusters = 1
		l.Source = "sealed"
	}
	return l
}

// everyday adds the options that the full profile lacks, or takes less often.
func (c *chooser) everyday(s *sim, at *site) {
	w := pick(c.Rand, s.workloads...)
	c.add(2, len(s.faults) < 2, "fill-disk %s %s", w, c.one("20s", "2m", "4m"))
	c.add(3, w.isMachine(), "job %s %s", w, c.one("1s", "10s"))
	c.add(1.5, true, "reload %s %s", at.Name, pick(c.Rand, s.layout.TTL, s.layout.TTL*3/4))
}

// runJob runs a second program with the identity of a machine's workload, which exits after a time. While that workload
// is served, the job must get an SVID too.
func (s *sim) runJob(args []string) bool {
	w := s.machineOf(args[0])
	if w == nil {
		return false
	}
	served := func() bool {
		settled := time.Since(w.admitted) > restartLag && time.Since(w.agentStarted) > restartLag
		return settled && w.honest() && !s.cutOff(w) && s.lacksSVID(w) == nil
	}
	due := served()
	job := w.Agent.NewWorkload(w.Path, w.UID)
	s.sleep(s.duration(args[1]))
	s.await(job.Exit)
	w.Agent.Workloads = slices.DeleteFunc(w.Agent.Workloads, func(x *world.Workload) bool { return x == job })
	if due && served() && job.X509() == nil {
		s.fail("accepted: job without an SVID", "a job on %s got none in %s", w, args[1])
	}
	return true
}
