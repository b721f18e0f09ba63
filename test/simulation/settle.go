package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// remedies are the steps that the findings' remedies describe. CA stands for the site. Other findings must end by
// themselves.
var remedies = map[string][]struct{ says, step string }{
	"config.other-domain":   {{"set `trustDomain` to the current domain", "rename-domain CA"}},
	"config.differs":        {{"Give every server the same", "restart CA"}},
	"config.unapplied":      {{"restart the server", "restart CA"}},
	"source.unused":         {{"Remove it from the config", "fix-sources CA"}},
	"source.missing":        {{"Correct the named key", "fix-sources CA"}},
	"root.offered":          {{"Confirm the fingerprint", "fix-sources CA"}},
	"issuer-files.unusable": {{"restore the previous files", "fix-sources CA"}},
	"rotation.config":       {{"remove `rotation.replace`", "remove-replace CA"}},
	"crl.incomplete":        {{"replace the root", "rotate-if-idle CA"}},
	"crl.file":              {{"Fix the stated cause", "mesh-crl CA empty"}},
	"crl.held":              {{"set `siblings: []`", "declare-siblings CA"}},
	"downstream.crl":        {{"replace the root", "rotate-if-idle CA"}},
	"downstream.forgotten":  {{"Replace the root", "rotate-if-idle CA"}},
	"clock.jumped":          {{"restart the server", "restart CA"}},
	"authority.tainted":     {{"--reason compromised", "compromise-if-idle CA"}},
	"recovery.unfinished":   {{"--reason compromised", "compromise-if-idle CA"}},
}

// replaceAtParent is the advice of a cluster whose parent signs under a tainted root.
const replaceAtParent = "`chancery rotate start --issuer --reason compromised --new-root generate` there"

// settleLimit returns the time within which everything must be healthy, once the faults have ended. A rotation may
// take three lifetimes, and another may have to follow it. A forgotten replica counts for a lifetime and ten minutes.
func (s *sim) settleLimit() time.Duration { return 6*s.layout.TTL + 12*time.Minute }

// settle applies the fifth check: it ends all faults, and follows the remedies until every rotation has ended, every
// status is clean and no workload accepts or rejects wrongly.
func (s *sim) settle() {
	if s.failed() {
		return
	}
	s.say("settling")
	s.leaks = nil
	s.endFaults(time.Now().Add(24 * time.Hour))
	began := time.Now()
	for pause := 10 * time.Second; ; pause = min(pause*3/2, 2*time.Minute) {
		s.wait(pause)
		left, progress := s.undo()
		if !progress { // a step may be refused until a rotation has ended
			left = append(left, s.followRemedies()...)
		}
		left = slices.Concat(left, s.unsettledSecrets(), s.unsettledPods())
		if s.failed() || len(left) == 0 {
			return
		}
		if time.Since(began) > s.settleLimit() {
			kind, _, _ := strings.Cut(left[0], ":")
			s.fail("recovered: "+kind, "after %s: %s", s.settleLimit(), strings.Join(left, "; "))
			return
		}
	}
}

// undo lifts what the operator has blocked on purpose, and returns what it found, and whether any step succeeded.
func (s *sim) undo() (left []string, progress bool) {
	var steps []Step
	for _, c := range s.family() {
		if c.parent != nil {
			s.syncExclusions(c) // it keeps a revocation that its restored parent has lost
			if c.unknown {
				steps = append(steps, Step{"rejoin-cluster", c.Name})
			} else if listed, _ := s.clusterIs(c, true)(); listed || c.forgotten {
				steps = append(steps, Step{"allow-cluster", c.Name})
			}
		}
		if c.followsSPIRE {
			if free, _ := s.listed(c, true, `"following": false`, "spire", "status")(); free {
				c.followsSPIRE = false
			} else {
				steps = append(steps, Step{"spire", c.Name, "drop"})
			}
		}
	}
	for _, w := range s.workloads {
		for _, c := range s.family() {
			if b := w.exclusions[c]; b != nil {
				steps = append(steps, Step{"restore-identity", c.Name, w.Agent.Name})
			}
		}
		if w.program != nil && !w.site.gone && !w.program.Reloads() {
			steps = append(steps, Step{"program", w.Agent.Name, "reload"})
		}
		if w.isMachine() && !w.site.gone && w.enrollment == "" {
			steps = append(steps, Step{"enroll", w.Agent.Name})
		} else if w.isMachine() && !w.site.gone && w.registration == "" {
			steps = append(steps, Step{"registration", w.Agent.Name, "create"})
		}
	}
	for _, step := range steps {
		progress = s.take(step) || progress
		left = append(left, step[0]+": "+step.String())
	}
	return left, progress
}

// followRemedies does what rotations and findings ask for, and returns what is still wrong.
func (s *sim) followRemedies() (left []string) {
	s.chores(nil)
	var steps []string
	for _, c := range s.family() {
		r := c.rotation.Rotation
		if r == nil {
			continue
		}
		left = append(left, fmt.Sprintf("rotation: %s has a %s", c.Name, r))
		if r.Paused != nil {
			steps = append(steps, "resume "+c.Name)
		}
		if other := s.siblingOf(c); other != nil && s.deadlocked(c, other) {
			steps = append(steps, "override "+c.Name)
		}
		if c.parent == nil && r.Share != nil && *r.Share < 100 && r.Phase == "issue" {
			steps = append(steps, "share "+c.Name+" 100")
		}
	}
	rotating := len(left) > 0
	for _, c := range s.family() {
		status := s.status(c)
		for _, f := range status.Findings {
			left = append(left, fmt.Sprintf("%s: at %s, %s %s", f.ID, c.Name, f.Subject, f.Problem))
			if f.ID == "source.unused" && strings.Contains(f.Subject, "previous.keys") && !rotating {
				addOnce(&steps, "drop-old-keys "+c.Name)
			}
			if f.ID == "rotation.failing" && strings.Contains(f.Problem, "or run `chancery rotate rollback`") {
				addOnce(&steps, "rollback "+c.Name)
			}
			if f.ID == "parent.unfollowed" && strings.Contains(f.Problem, replaceAtParent) {
				if r := c.parent.rotation.Rotation; r == nil || r.Reason != "compromised" {
					addOnce(&steps, "compromise "+c.parent.Name+" issuer sealed") // it has lost a taint with its disk
				}
			}
			for _, remedy := range remedies[f.ID] {
				holdsRotation := f.ID == "source.missing" || f.ID == "clock.jumped"
				if strings.Contains(f.Remedy, remedy.says) && (!rotating || holdsRotation) {
					addOnce(&steps, strings.ReplaceAll(remedy.step, "CA", c.Name))
				}
			}
		}
		for _, line := range status.Unknown {
			left = append(left, fmt.Sprintf("unknown: at %s, %s", c.Name, line))
		}
	}
	for _, step := range steps {
		s.take(strings.Fields(step))
	}
	for v := range s.standing {
		if s.knownFault(v, s.expected) == nil {
			left = append(left, fmt.Sprintf("workloads: %s", v))
		}
	}
	slices.Sort(left)
	return left
}

// deadlocked reports whether a rotation waits only for a sibling that cannot follow: that one waits too, or their
// roots have diverged.
func (s *sim) deadlocked(c, other *site) bool {
	waitsForSibling := func(r *rotation) bool {
		stalled := r != nil && time.Since(r.PhaseSince) > time.Minute
		return stalled && len(r.closed()) == 1 && r.closed()[0].Name == "siblings"
	}
	return waitsForSibling(c.rotation.Rotation) && (waitsForSibling(other.rotation.Rotation) ||
		slices.ContainsFunc(append(s.status(c).Findings, s.status(other).Findings...), func(f finding) bool {
			return strings.Contains(f.Remedy, "override the gate `siblings`")
		}))
}

// idleRoot returns the site that replaces a site's root, unless it is rotating, and a kind of source for the new one.
func (s *sim) idleRoot(c *site) (_ *site, kind string, idle bool) {
	if c.parent != nil {
		c = c.parent
	}
	kind = "sealed"
	if s.layout.Sibling {
		kind = "files"
	}
	return c, kind, s.refresh(c) && c.rotation.Rotation == nil
}

func (s *sim) rotateIfIdle(c *site, _ []string) bool {
	c, kind, idle := s.idleRoot(c)
	return idle && s.rotateRoot(c, []string{kind, "--now"})
}

func (s *sim) removeReplace(c *site, _ []string) bool {
	delete(c.Config, "rotation")
	s.roll(c)
	return true
}
