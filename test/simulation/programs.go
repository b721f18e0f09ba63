package simulation

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// program is the listener of a machine's workload, which its registration declares as a probe.
type program struct {
	*world.Program
	// protected is set while it keeps old roots, and its probe has to hold every planned rotation to another root.
	protected bool
	refused   *workload // the first honest one that it has refused while it was protected
	root      string    // of that workload's SVID
}

// move is the last change of the root of a workload's SVID.
type move struct {
	from, to    string
	at          time.Time
	left, chain []*x509.Certificate // the last SVID under each
}

// endProtection has the steps after which a probe may be gone, or a root may sign without a planned rotation's gates.
var endProtection = []string{
	"restore", "lose-store", "lose-disk", "forget-cluster", "rebuild-cluster", "set-clock",
}

// changeProgram takes a machine, and what its program does with its roots from now on: reload, keep or lose them.
func (s *sim) changeProgram(args []string) bool {
	w := s.machineOf(args[0])
	if w == nil || w.program == nil || (w.X509() == nil && args[1] == "keep") {
		return false
	}
	p := w.program
	p.protected = false
	switch args[1] {
	case "reload":
		p.Reload()
	case "lose":
		p.LoseRoots()
	case "keep":
		probed, known := s.listed(w.site, true, ":"+world.ProgramPort+`"`, "registration", "list")()
		p.KeepRoots()
		p.protected = probed && known && !s.anyDisturbance() && s.refusedBy(w) == nil
	default:
		s.T.Fatalf("program %s: want reload, keep or lose", args[1])
	}
	return true
}

// refusedBy returns an honest workload of the family that a workload accepts and its program refuses, or nil.
func (s *sim) refusedBy(w *workload) *workload {
	for _, client := range s.workloads {
		v := client.X509()
		if v == nil || !client.honest() || client.federatedWith(w) {
			continue
		}
		if w.X509().Trusts(v.Chain) == nil && w.program.Trusts(v.Chain) != nil {
			return client
		}
	}
	return nil
}

// serves reports whether a machine's program accepts every honest workload.
func (s *sim) serves(args []string) bool {
	w := s.machineOf(args[0])
	return w != nil && w.program != nil && s.refusedBy(w) == nil
}

// observePrograms records what checkPrograms judges, which needs commands. It runs once a second.
func (s *sim) observePrograms() {
	for _, w := range s.workloads {
		if v := w.X509(); v != nil && (w.moved.chain == nil || w.moved.chain[0] != v.Leaf()) {
			if root := v.RootOf(v.Chain); root != nil && idOf(root) != w.moved.to {
				w.moved = move{from: w.moved.to, to: idOf(root), at: v.LeafSince, left: w.moved.chain}
			}
			w.moved.chain = v.Chain
		}
		p := w.program
		if p == nil || !p.protected {
			continue
		}
		if !w.honest() || s.lacksSVID(w) != nil { // the agent cannot probe without an SVID
			p.protected = false
		} else if client := s.refusedBy(w); client != nil {
			p.protected = false
			p.refused = client
			p.root = idOf(w.X509().RootOf(client.X509().Chain))
		}
	}
}

// checkPrograms applies the checks of probes and of the pause for failures.
func (s *sim) checkPrograms() {
	for _, w := range s.workloads {
		p := w.program
		c := w.site
		if p == nil || c.gone {
			continue
		}
		if p.refused != nil && s.reachedByGates(c, p.root) {
			s.fail("program: refuses", "the probed program of %s refuses %s, whose root %.8s a planned rotation has "+
				"brought in without an override", w, p.refused, p.root)
		}
		p.refused = nil
		if (!p.Reloads() || c.rotation.Rotation.pausedByFailures()) && s.refresh(c) {
			s.checkHold(c)
		}
	}
}

// reachedByGates reports whether the last rotation to a root was planned, and has skipped no gate in the family.
func (s *sim) reachedByGates(c *site, root string) (found bool) {
	for _, other := range s.family() {
		if !s.refresh(other) {
			return false
		}
		all := other.rotation.all()
		if i := slices.IndexFunc(all, func(r rotation) bool { return r.ToRoot == root }); i >= 0 {
			if r := all[i]; r.Reason == "compromised" || len(r.Overrides) > 0 || r.RolledBack {
				return false
			}
			found = found || other == c
		}
	}
	return found
}

func (r *rotation) pausedByFailures() bool {
	return r != nil && r.Paused != nil && r.PausedBy == "failures"
}

// checkHold fails if a workload has moved to the new root while failures have paused its site's rotation.
func (s *sim) checkHold(c *site) {
	r := c.rotation.Rotation
	if !r.pausedByFailures() || s.inWindow("wrong clock") {
		return
	}
	for _, w := range s.workloads {
		m := w.moved
		if w.site == c && m.from == r.FromRoot && m.to == r.ToRoot && m.at.Sub(*r.Paused) > time.Second {
			if !s.disturbed(c) {
				s.fail("program: moved", "%s has moved to root %.8s at %s, during a pause for failures", w, m.to,
					m.at.UTC().Format(time.TimeOnly))
			}
			w.moved.from = ""
		}
	}
}

// isIn reports whether a site's rotation is in a phase, or for "idle" whether it has none. With a second argument,
// failures must have paused it, and without one they must not.
func (s *sim) isIn(c *site, args []string) bool {
	if !s.refresh(c) || c.rotation.Rotation == nil {
		return args[0] == "idle" && s.refresh(c)
	}
	r := c.rotation.Rotation
	return r.Phase == args[0] && r.pausedByFailures() == (len(args) > 1)
}

// isUnder takes an agent, and "old" or "new". It reports whether its workload's SVID is valid under that root of the
// rotation in progress.
func (s *sim) isUnder(args []string) bool {
	w := s.workloadOn(args[0])
	if w == nil || s.lacksSVID(w) != nil || !s.refresh(w.site) || w.site.rotation.Rotation == nil {
		return false
	}
	r := w.site.rotation.Rotation
	root := w.X509().RootOf(w.X509().Chain)
	return root != nil && idOf(root) == map[string]string{"old": r.FromRoot, "new": r.ToRoot}[args[1]]
}
