package stages

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// A migration is a root rotation with two additions: the phase issue, in which both trust domains sign, and the
// renaming of the CA's trust domain, in the same document change that removes the old root.

// Target is the destination of a migration.
type Target struct {
	Domain trust.Domain
	// Share and Namespaces select the identities that move once all consumers trust Domain. See document.Migration.
	Share      int
	Namespaces []string
}

// All is the share, in percent, that finishes the phase issue.
const All = 100

// describe names a rotation or migration in messages.
func describe(r *document.Rotation) string {
	if m := r.Migration; m != nil {
		from, to := m.From, m.To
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

// Told describes a migration, and the identities that get the new trust domain, for the audit log.
func Told(r *document.Rotation) string {
	if r == nil || r.Migration == nil {
		return "nothing"
	}
	return describe(r) + ", issuing to " + describeShare(r.Migration)
}

// Presents describes some of the consumers that hold a certificate of a migration's old trust domain, and counts all of
// them. They are known only in the phases issue and reissue.
func Presents(d *document.Document, td trust.Domain, e Evidence, now time.Time) (names []string, n uint64) {
	v := newView(d, td, e, now)
	if v == nil || v.r.Migration == nil || len(v.goal.Leave) == 0 {
		return nil, 0
	}
	behind := v.lagging()
	return v.describeLagging(behind), uint64(len(behind))
}

// newMigration validates a target, and returns the migration to it.
func newMigration(d *document.Document, td trust.Domain, t Target) (*document.Migration, error) {
	if t.Domain.String() == "" {
		return nil, errors.New("the migration has no target trust domain")
	}
	if err := d.CheckMigration(td, t.Domain); err != nil {
		return nil, err
	}
	m := &document.Migration{From: d.Present(td).String(), To: t.Domain.String()}
	return widen(m, t.Share, t.Namespaces)
}

// widen returns a copy of m with a new share, which must not be smaller, and additional namespaces.
func widen(m *document.Migration, share int, namespaces []string) (*document.Migration, error) {
	if m.Share == All && share < All {
		return nil, fmt.Errorf("all identities already get %s, and the share cannot shrink; use `rollback` to go back",
			m.To)
	}
	if share < m.Share || share > All {
		return nil, fmt.Errorf(
			"a share of %d is not between the current %d and %d; the share cannot shrink, so use `rollback` to go "+
				"back", share, m.Share, All)
	}
	all := slices.Concat(m.Namespaces, namespaces)
	slices.Sort(all)
	next := &document.Migration{From: m.From, To: m.To, Share: share, Namespaces: slices.Compact(all)}
	return next, next.Check()
}

// describeShare describes the identities that get the new trust domain in the phase issue.
func describeShare(m *document.Migration) string {
	switch n := len(m.Namespaces); {
	case m.Share == All:
		return "all identities"
	case n == 0 && m.Share == 0:
		return "no identities yet"
	case n == 0:
		return fmt.Sprintf("%d %% of all identities", m.Share)
	case m.Share == 0:
		return "identities of " + describeNamespaces(m)
	}
	return fmt.Sprintf("%d %% of all identities, and those of %s", m.Share, describeNamespaces(m))
}

func describeNamespaces(m *document.Migration) string {
	const maxListed = 5
	if n := len(m.Namespaces); n > maxListed {
		return fmt.Sprintf("the namespaces %s and %d more", strings.Join(m.Namespaces[:maxListed], ", "), n-maxListed)
	} else if n > 1 {
		return "the namespaces " + strings.Join(m.Namespaces, ", ")
	}
	return "the namespace " + m.Namespaces[0]
}

// Issue moves more identities to the new trust domain: it raises the share, in percent, and adds namespaces. Neither
// can shrink.
func Issue(d *document.Document, td trust.Domain, actor string, share *int, namespaces []string, _ time.Time) error {
	_, r, err := currentRotation(d, td, actor)
	if err != nil {
		return err
	}
	m := r.Migration
	switch {
	case m == nil:
		return fmt.Errorf("%s is not a migration, so it has no share", describe(r))
	case r.Back:
		return fmt.Errorf("%s was rolled back; %s is no longer issued", describe(r), m.From)
	case r.Phase != document.PhasePrepare && r.Phase != document.PhaseDistribute && r.Phase != document.PhaseIssue:
		return fmt.Errorf("%s is in phase %s; all identities already get certificates of %s", describe(r), r.Phase,
			m.To)
	case share == nil && len(namespaces) == 0:
		return errors.New("specify a share or namespaces")
	}
	if share == nil {
		share = &m.Share
	}
	next, err := widen(m, *share, namespaces)
	if err != nil {
		return err
	}
	if next.Share == m.Share && len(next.Namespaces) == len(m.Namespaces) {
		return fmt.Errorf("%s already issues to %s", describe(r), describeShare(m))
	}
	if r.Phase == document.PhaseIssue && next.Share == All && m.Share < All {
		r.Version = d.Version // the goal changes, so earlier evidence does not apply
	}
	r.Migration = next
	return nil
}

// share keeps both trust domains signing until an admin has moved all identities.
func (v *view) share() Gate {
	m := v.r.Migration
	if m == nil { // only migrations have this phase
		return Gate{Name: GateShare, Waiting: []string{
			"this rotation is in phase issue but has no new trust domain; run `chancery rotate rollback`",
		}}
	}
	g := Gate{Name: GateShare, Have: uint64(m.Share), Want: All, Passed: m.Share >= All}
	if !g.Passed {
		g.Waiting = []string{fmt.Sprintf(
			"%s get %s; run `chancery trust migrate issue --share N` to move more, with N = %d to move all",
			describeShare(m), m.To, All)}
	}
	return g
}

// checkReversible refuses to reverse the rollback of a partial migration. That would move all identities, instead of
// restoring the earlier share.
func checkReversible(r *document.Rotation) error {
	if m := r.Migration; m != nil && r.Back && m.Share < All {
		return fmt.Errorf(
			"%s was rolled back while %s, and reversing that would move all of them; let it finish, then start it "+
				"again", describe(r),
			"only some identities had the new domain")
	}
	return nil
}

// reverseMigration swaps the trust domains of a migration for a rollback. In the phase issue the successor has signed
// although it is only prepared, so it is marked as retiring, like any other former signer.
func reverseMigration(s *document.DomainState, r *document.Rotation, now time.Time) {
	m := r.Migration
	if m == nil {
		return
	}
	at := now.UTC().Truncate(time.Second)
	for _, a := range []*document.Authority{
		s.Get(document.KindRoot, r.ToRoot), s.Get(document.KindIssuer, r.ToIssuer),
	} {
		if a != nil && a.State == document.StatePrepared {
			a.State, a.Retired = document.StateRetiring, &at
		}
	}
	r.Migration = m.Clone()
	r.Migration.From, r.Migration.To = m.To, m.From
}
