package planner

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file refuses the rotations that could not finish, or would break something.

// Check returns what an admin's request starts, or an error with the remedy. Unlike Plan, it may ask the parent CA.
func (pl *Planner) Check(ctx context.Context, q Request) (phases.Request, error) {
	if q.Reason != document.ReasonRequested && !q.Reason.Urgent() {
		return phases.Request{}, fmt.Errorf("the reason must be %q or empty, not %.40q",
			document.ReasonCompromised, q.Reason)
	}
	if pl.config.Follows && q.replacesRoot() {
		return phases.Request{}, ErrFollows
	}
	root, err := pl.FindRoot(ctx, q)
	if err == nil {
		err = pl.checkBreaks(q, root)
	}
	if err == nil && !q.replacesRoot() {
		err = pl.checkParentSigns(ctx)
	}
	if err != nil {
		return phases.Request{}, err
	}
	if pl.hasClusters(pl.config.Authority.Document(), root, time.Now()) {
		_ = pl.probeIntermediate(ctx, root, pl.newDomain(q.Migrate)) // the rotation waits for a parent CA that is down
	}
	// --force is recorded only if the rotation has a check for it to override.
	crossSigns := q.replacesRoot() && pl.checkCrossSign(pl.config.Authority.Document(), q) == nil
	canBeForced := root != nil || q.Migrate != nil || crossSigns
	return phases.Request{
		Kind: q.Kind, Reason: q.Reason, Migrate: q.Migrate, Deadline: q.Deadline, Root: root, Partial: q.Partial,
		Force: q.Force && canBeForced, Parented: pl.config.Parent != nil,
	}, nil
}

// CheckSupported returns an error, with the remedy, if this CA cannot make the rotation.
func (pl *Planner) CheckSupported(q Request) error {
	switch {
	case pl.config.Follows && q.replacesRoot():
		return ErrFollows
	case q.Migrate != nil:
		return pl.config.Authority.Migratable(q.Migrate.Domain)
	case q.Kind == document.KindIssuer && !q.replacesRoot():
		return pl.config.Authority.Sources.Rotatable(q.Kind)
	}
	return nil
}

// checkBreaks refuses a planned rotation that is certain to break something, unless the admin insists.
func (pl *Planner) checkBreaks(q Request, root *x509.Certificate) error {
	if q.Force || q.Reason == document.ReasonCompromised {
		return nil
	}
	if root != nil && pki.CheckCA(root, time.Now()) != nil {
		return nil // phases.Start refuses an invalid root
	}
	if all := slices.Concat(pl.breaks(pl.knownPath(root)), pl.GapBreaks(root), pl.crossBreaks(q)); len(all) > 0 {
		return fmt.Errorf("the new chain would break workloads: %s. Correct that, or start with --force",
			strings.Join(all, "; "))
	}
	return pl.CheckMigrationBreaks(q.Migrate)
}

// checkParentSigns refuses a rotation of the issuer that no parent CA can finish. It allows one whose parent is down,
// or has a root that this server follows by itself.
func (pl *Planner) checkParentSigns(ctx context.Context) error {
	a := pl.config.Authority
	parent := pl.config.Parent
	inUse := a.Sources.ExternalRoots()
	idle := a.Document().Rotating(pl.config.Domain) == nil
	if parent == nil || pl.config.Follows || !idle || a.Files.InUse() || len(inUse) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	active := inUse[len(inUse)-1].Certificate
	if !parent.HasLeft(ctx, a.CurrentDomain(), active) || pl.RootToFollow() != nil {
		return nil
	}
	newRoot := "FILE"
	if roots := parent.Roots(); len(roots) > 0 {
		newRoot = pki.Fingerprint(roots[0])
	}
	return fmt.Errorf("the parent CA does not sign under the active root %s. To stay under that root, get the issuer "+
		"with `chancery authority csr` and `chancery authority import FILE`. To move to the parent's root, run "+
		"`chancery rotate start --root --new-root %s`", pki.ID(active), newRoot)
}
