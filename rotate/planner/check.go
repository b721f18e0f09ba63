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

// Checker refuses the rotations and rollbacks that could not finish, or would break something.
type Checker struct {
	config        *Config
	roots         *NewRoots
	hierarchy     *Hierarchy
	intermediates *intermediateCheck
	cross         *CrossSigning
	chains        *chainCheck
	crlGaps       *CRLGaps
	dependents    *Dependents
	migrations    *Migrations
	policy        *Policy
}

// Check returns what an admin's request starts, or an error with the remedy. Unlike Planner.Plan, it may ask the parent
// CA.
func (ck *Checker) Check(ctx context.Context, q Request) (phases.Request, error) {
	if q.Reason != document.ReasonRequested && !q.Reason.Urgent() {
		return phases.Request{}, fmt.Errorf("the reason must be %q or empty, not %.40q",
			document.ReasonCompromised, q.Reason)
	}
	if ck.config.Follows && q.replacesRoot() {
		return phases.Request{}, ErrFollows
	}
	root, err := ck.roots.FindRoot(ctx, q)
	if err == nil {
		err = ck.checkBreaks(q, root)
	}
	if err == nil && !q.replacesRoot() {
		err = ck.checkParentSigns(ctx)
	}
	if err != nil {
		return phases.Request{}, err
	}
	if ck.hierarchy.hasClusters(ck.config.Authority.Document(), root, time.Now()) {
		// The rotation waits for a parent CA that is down.
		_ = ck.intermediates.probe(ctx, root, ck.roots.newDomain(q.Migrate))
	}
	// --force is recorded only if the rotation has a check for it to override.
	crossSigns := q.replacesRoot() && ck.cross.checkCrossSign(ck.config.Authority.Document(), q) == nil
	canBeForced := root != nil || q.Migrate != nil || crossSigns
	return phases.Request{
		Kind: q.Kind, Reason: q.Reason, Migrate: q.Migrate, Deadline: q.Deadline, Root: root, Partial: q.Partial,
		Force: q.Force && canBeForced, Parented: ck.config.Parent != nil,
	}, nil
}

// CheckSupported returns an error, with the remedy, if this CA cannot make the rotation.
func (ck *Checker) CheckSupported(q Request) error {
	switch {
	case ck.config.Follows && q.replacesRoot():
		return ErrFollows
	case q.Migrate != nil:
		return ck.config.Authority.Migratable(q.Migrate.Domain)
	case q.Kind == document.KindIssuer && !q.replacesRoot():
		return ck.config.Authority.Sources.Rotatable(q.Kind)
	}
	return nil
}

// checkBreaks refuses a planned rotation that is certain to break something, unless the admin insists.
func (ck *Checker) checkBreaks(q Request, root *x509.Certificate) error {
	if q.Force || q.Reason == document.ReasonCompromised {
		return nil
	}
	if root != nil && pki.CheckCA(root, time.Now()) != nil {
		return nil // phases.Start refuses an invalid root
	}
	path := ck.roots.knownPath(root)
	all := slices.Concat(ck.chains.breaks(path), ck.crlGaps.GapBreaks(root), ck.dependents.crossBreaks(q))
	if len(all) > 0 {
		return fmt.Errorf("the new chain would break workloads: %s. Correct that, or start with --force",
			strings.Join(all, "; "))
	}
	return ck.migrations.CheckMigrationBreaks(q.Migrate)
}

// checkParentSigns refuses a rotation of the issuer that no parent CA can finish. It allows one whose parent is down,
// or has a root that this server follows by itself.
func (ck *Checker) checkParentSigns(ctx context.Context) error {
	a := ck.config.Authority
	parent := ck.config.Parent
	inUse := a.Sources.ExternalRoots()
	idle := a.Document().Rotating(ck.config.Domain) == nil
	if parent == nil || ck.config.Follows || !idle || a.Files.InUse() || len(inUse) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	active := inUse[len(inUse)-1].Certificate
	if !parent.HasLeft(ctx, a.CurrentDomain(), active) || ck.policy.RootToFollow() != nil {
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

// CheckGoingBack refuses an abort or a rollback after siblings have moved on, relying on this CA's report.
func (ck *Checker) CheckGoingBack(d *document.Document, now time.Time) error {
	s := d.Of(ck.config.Domain)
	switch r := s.Rotation; {
	case ck.config.Siblings == nil || r == nil || r.Kind != document.KindRoot || r.Phase == document.PhaseRetire:
		return nil
	case !r.HasSigned():
		return ck.config.Siblings.CheckRemoval(s, r.ToRoot, now)
	default:
		return ck.config.Siblings.CheckReturn(s, r.FromRoot, now)
	}
}
