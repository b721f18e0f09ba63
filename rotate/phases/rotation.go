package phases

import (
	"errors"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/trust"
)

// This file has the small questions about a rotation, and changes of it, that commands and gates share.

// All is the share, in percent, that finishes the phase issue.
const All = 100

// currentRotation validates the actor of a command, and returns the rotation in progress.
func currentRotation(
	d *document.Document, td trust.Domain, actor string,
) (*document.DomainState, *document.Rotation, error) {
	if err := checkActor(actor); err != nil {
		return nil, nil, err
	}
	s := d.Of(td)
	if s == nil || s.Rotation == nil {
		return nil, nil, errors.New("no rotation is in progress")
	}
	return s, s.Rotation, nil
}

func inProgressError(r *document.Rotation) error {
	return fmt.Errorf("%s is in progress, in phase %s; wait for it to finish, or use `%s rollback`",
		describe(r), r.Phase, commandName(r))
}

// describe names a rotation or migration in messages.
func describe(r *document.Rotation) string {
	if m := r.Migration; m != nil {
		from := m.From
		to := m.To
		if r.Back {
			from, to = to, from
		}
		return fmt.Sprintf("migration %s from %s to %s", r.ID, from, to)
	}
	return fmt.Sprintf("rotation %s of the %s", r.ID, r.Kind)
}

// commandName returns the command that manages a rotation or migration.
func commandName(r *document.Rotation) string {
	if r.Migration != nil {
		return "chancery trust migrate"
	}
	return "chancery rotate"
}

// catchingUp reports whether a rotation has the deadline of a stranded cluster.
func catchingUp(r *document.Rotation) bool {
	return r.Reason != document.ReasonCompromised && !r.Deadline.IsZero()
}

// leavesAbsent reports whether the rotation has stopped waiting for absent consumers.
func leavesAbsent(r *document.Rotation) bool { return slices.Contains(r.Skips(), wait.AbsentConsumers) }

// activeAuthority returns the active authority of a kind, or nil.
func activeAuthority(s *document.DomainState, kind document.AuthorityKind) *document.Authority {
	for i := range s.Authorities {
		if a := &s.Authorities[i]; a.Kind == kind && a.State == document.StateActive {
			return a
		}
	}
	return nil
}

// dropSuccessor removes a successor that has signed nothing.
func dropSuccessor(s *document.DomainState) {
	r := s.Rotation
	switch {
	case s.Authorities.Get(document.KindRoot, r.ToRoot) != nil:
		s.DropRoot(r.ToRoot)
	case s.Authorities.Get(document.KindIssuer, r.ToIssuer) != nil:
		s.DropIssuer(r.ToIssuer)
		s.Generation++ // consumers may have received its CRL as part of the current generation
	}
}

// keepFormer records the other trust domain of a migration that has signed in both, however it ends.
func keepFormer(s *document.DomainState, key trust.Domain, m *document.Migration) {
	for _, name := range []string{m.From, m.To} {
		if name != s.CurrentDomain(key).String() && !slices.Contains(s.Former, name) {
			s.Former = append(s.Former, name)
		}
	}
}
