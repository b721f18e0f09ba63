package phases

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// In the phase issue, the successor signs for a portion of the identities, and the predecessor for the rest. Every
// migration has that phase, and so does a root rotation that starts with a share or with namespaces.

// destination names what the identities in a rotation's portion get.
func destination(r *document.Rotation) string {
	if r.Migration != nil {
		return r.Migration.To
	}
	return "the new issuer"
}

// widen sets a rotation's share, which must not shrink, and adds namespaces.
func widen(r *document.Rotation, share int, namespaces []string) error {
	p, _ := r.Portion()
	if p.Share == All && share < All {
		return fmt.Errorf("all identities already get %s, and the share cannot shrink; use `rollback` to go back",
			destination(r))
	}
	if share < p.Share || share > All {
		return fmt.Errorf(
			"a share of %d is not between the current %d and %d; the share cannot shrink, so use `rollback` to go "+
				"back", share, p.Share, All)
	}
	all := collect.Distinct(slices.Concat(p.Namespaces, namespaces))
	return r.SetPortion(document.Portion{Share: share, Namespaces: all})
}

// describeShare describes the identities that the successor serves in the phase issue.
func describeShare(r *document.Rotation) string {
	switch p, _ := r.Portion(); {
	case p.Share == All:
		return "all identities"
	case len(p.Namespaces) == 0 && p.Share == 0:
		return "no identities yet"
	case len(p.Namespaces) == 0:
		return fmt.Sprintf("%d %% of all identities", p.Share)
	case p.Share == 0:
		return "identities of " + describeNamespaces(p.Namespaces)
	default:
		return fmt.Sprintf("%d %% of all identities, and those of %s", p.Share, describeNamespaces(p.Namespaces))
	}
}

func describeNamespaces(all []string) string {
	const maxListed = 5
	if len(all) > 1 {
		return "the namespaces " + text.List(all, maxListed)
	}
	return "the namespace " + all[0]
}

// Issue moves more identities to the successor: it raises the share, in percent, and adds namespaces. Neither can
// shrink.
func Issue(d *document.Document, td trust.Domain, actor string, share *int, namespaces []string, _ time.Time) error {
	_, r, err := currentRotation(d, td, actor)
	if err != nil {
		return err
	}
	before, has := r.Portion()
	switch {
	case !has:
		return fmt.Errorf("%s is not a migration and did not start with --share or --namespace, so it has no share",
			describe(r))
	case r.Back && r.Migration != nil:
		return fmt.Errorf("%s was rolled back; %s is no longer issued", describe(r), r.Migration.From)
	case r.Back:
		return fmt.Errorf("%s was rolled back; the new root no longer signs", describe(r))
	case r.HasSigned() && r.Phase != document.PhaseIssue:
		return fmt.Errorf("%s is in phase %s; all identities already get certificates of %s", describe(r), r.Phase,
			destination(r))
	case share == nil && len(namespaces) == 0:
		return errors.New("specify a share or namespaces")
	case share == nil:
		share = &before.Share
	}
	next := *r
	if err := widen(&next, *share, namespaces); err != nil {
		return err
	}
	p, _ := next.Portion()
	if p.Share == before.Share && len(p.Namespaces) == len(before.Namespaces) {
		return fmt.Errorf("%s already issues to %s", describe(r), describeShare(r))
	}
	if r.Phase == document.PhaseIssue && p.Share == All && before.Share < All {
		next.Version = d.Version // the goal changes, so earlier evidence does not apply
	}
	*r = next
	return nil
}

// shareGate keeps both sides signing until an admin has moved all identities.
func shareGate(r *document.Rotation) Gate {
	p, has := r.Portion()
	if !has {
		return Gate{Name: GateShare, Waiting: []string{
			"this rotation is in phase issue but has no new trust domain or share; run `chancery rotate rollback`",
		}}
	}
	g := Gate{Name: GateShare, Have: uint64(p.Share), Want: All, Passed: p.Share >= All}
	if !g.Passed {
		g.Waiting = []string{fmt.Sprintf("%s get %s; run `%s issue --share N` to move more, with N = %d to move all",
			describeShare(r), destination(r), commandName(r), All)}
	}
	return g
}

// checkReversible refuses to reverse the rollback of a partial move. That would move all identities, instead of
// restoring the earlier share.
func checkReversible(r *document.Rotation) error {
	what := "the new domain"
	if r.Migration == nil {
		what = destination(r)
	}
	if p, has := r.Portion(); has && r.Back && p.Share < All {
		return fmt.Errorf("%s was rolled back while only some identities had %s, and reversing that would move all of "+
			"them; let it finish, then start it again", describe(r), what)
	}
	return nil
}
