package simulation

import (
	"slices"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// keptRoot is the root that a site can return to, from `rotate status`.
type keptRoot struct{ Rotation, Root string }

// pastRollback reports whether a site has no rotation that could still be rolled back.
func (r rotationStatus) pastRollback() bool { return r.Rotation == nil || r.Rotation.Phase == "retire" }

// newest returns the rotation that a rollback means. Finished automatic renewals of the issuer do not count.
func (r rotationStatus) newest() rotation {
	for _, x := range r.all() {
		if x.Kind != "issuer" || x.Reason != "policy" || x.Outcome != "done" {
			return x
		}
	}
	return rotation{}
}

// migrateBack rolls back a migration that has removed its old root.
func (s *sim) migrateBack(c *site, last rotation) bool {
	started, _ := s.startRotation(c, "trust", "migrate", "rollback")
	if started != nil && !s.disturbed(c) && started.ToDomain != last.FromDomain {
		s.fail("effect: wrong domain", "%s came from %s, but returns to %q", c.Name, last.FromDomain, started.ToDomain)
	}
	return started != nil
}

// undoRotation runs `rotate undo`, which is a rollback for as long as a root rotation allows one.
func (s *sim) undoRotation(c *site, _ []string) bool {
	if !s.refresh(c) {
		return false
	}
	r := c.rotation.Rotation
	if c.rotation.pastRollback() || r.Kind != "root" {
		return s.returnToKept(c, "undo")
	}
	return r.ToDomain == "" && s.goBack(c, "undo", turned)
}

// turned reports whether a rotation has changed its direction.
func turned(before, now rotation) bool { return now.RolledBack != before.RolledBack }

// returnToKept runs a command that must start a rotation to the kept root, and be refused without one. It then gives
// the servers that root's source again, and does the same at a sibling.
func (s *sim) returnToKept(c *site, command string) bool {
	kept := c.rotation.Undo
	calm := !s.disturbed(c)
	started, r := s.startRotation(c, "rotate", command)
	switch {
	case started == nil && kept != nil && calm && c.parent == nil && c.rotation.Rotation == nil:
		s.fail("effect: refused", "%s keeps root %.8s, but `rotate %s` fails: %s", c.Name, kept.Root, command, r.err)
		return false
	case started == nil:
		return false
	case calm && (kept == nil || started.Reason != "undo" || started.ToRoot != kept.Root):
		s.fail("effect: wrong root", "%s kept %v, and `rotate %s` has started a %s", c.Name, kept, command, started)
	}
	for _, b := range s.dormant {
		s.recordWithdrawal(b)
	}
	s.dormant = nil
	if source := c.sources[started.ToRoot]; source != nil && source.Root != nil { // the operator's latest choice
		others := slices.DeleteFunc(s.external, func(root *pkitest.CA) bool { return root == source.Root })
		s.external = append(others, source.Root)
	}
	s.fixSources(c)
	if other := s.siblingOf(c); other != nil && s.refresh(other) && other.rotation.pastRollback() {
		if theirs := other.rotation.Undo; theirs != nil && theirs.Root == started.ToRoot {
			s.returnToKept(other, "undo")
		}
	}
	return true
}

func (s *sim) commit(c *site, _ []string) bool {
	return s.change(c, s.rotationIs(c, func(now rotationStatus) bool { return now.Undo == nil }),
		"rotate", "commit").stored()
}

// rejectsRevoked reports whether no workload accepts a revoked certificate now, whatever the exceptions allow.
func (s *sim) rejectsRevoked([]string) bool {
	for v := range s.standing {
		if v.withdrawal != nil && v.withdrawal.what == "certificate" {
			return false
		}
	}
	return true
}

// checkUndo fails if a site offers an undo after a compromise.
func (s *sim) checkUndo(c *site) {
	kept := c.rotation.Undo
	if kept == nil {
		return
	}
	for _, r := range c.rotation.all() {
		if r.Reason == "compromised" {
			s.fail("rejected: undo", "%s still keeps root %.8s after the compromise %s", c.Name, kept.Root, r.ID)
		}
		if r.ID == kept.Rotation {
			return
		}
	}
}
