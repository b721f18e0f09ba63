package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// filesFollower makes the rotation in progress follow the plugged-in files.
type filesFollower struct {
	config   *Config
	planner  *planner.Planner
	progress *progressLog
	writer   *auditedWriter
}

// followFiles applies changes of the plugged-in files to the rotation in progress. A rotation that the files started
// fails on a server without them, where the old root would look as if it had been removed.
func (ff *filesFollower) followFiles(ctx context.Context, now time.Time) error {
	a := ff.config.Authority
	r := a.Document().Rotating(ff.config.Domain)
	if r == nil {
		return nil
	}
	set, step, err := a.Files.Swap(now)
	switch follows := r.Reason == document.ReasonFiles && !r.Back && r.Phase != document.PhaseRetire; {
	case follows && err != nil:
		return err
	case follows && set == nil:
		return fmt.Errorf(
			"rotation %s follows plugged-in issuer files, but this server has none; set `issuer` in its config, "+
				"as on the other servers", r.ID)
	case err != nil || set == nil:
		return nil
	}
	ff.progress.logFilesHint(step.Hint)
	switch {
	case step.Kind == authority.SwapBack:
		return ff.abortFromFiles(ctx, r, now)
	case step.Kind == authority.SwapNext && r.Phase == document.PhaseDistribute && r.Paused == nil:
		return ff.takeSuccessor(ctx, r, set, now)
	}
	return nil
}

// takeSuccessor makes the files' issuer the rotation's successor. While the files list both roots, an admin changes
// them by hand and replicas may differ for long. The issuer then waits until all consumers have its root, because a
// replica that lacks its key publishes no new CRLs.
func (ff *filesFollower) takeSuccessor(
	ctx context.Context, r *document.Rotation, set *plugged.Set, now time.Time,
) error {
	a := ff.config.Authority
	td := ff.config.Domain
	id := pki.ID(set.Chain[0])
	// Waiting is possible only while the issuer in use can still sign certificates with the full lifetime.
	byHand := r.Reason == document.ReasonFiles && len(set.Roots) > 1 && a.Signing.InUse() != nil &&
		now.Add(ff.config.LeafTTL).Before(a.Signing.InUse().NotAfter())
	if r.ToIssuer == id {
		return nil
	}
	if r.ToIssuer == "" && byHand {
		gates := phases.Gates(a.Document(), td, ff.planner.Gatherer.CurrentEvidence(r, now), now)
		if !allPassedExcept(gates, phases.GateSuccessor) {
			return nil
		}
	}
	if err := ff.writer.audit(ctx, "files",
		fmt.Sprintf("rotation %s of the root: the issuer files contain issuer %s", r.ID, id)); err != nil {
		return err
	}
	return a.ChangeAsLeader(ctx, ff.writer.keepingKeys(func(next *document.Document) error {
		if now := next.Rotating(td); now == nil || now.ID != r.ID || now.Phase != document.PhaseDistribute ||
			now.ToIssuer != r.ToIssuer {
			return replica.ErrUnchanged
		}
		return supplyFromFiles(next, ff.config.Domain, set)
	}))
}

// abortFromFiles aborts a rotation whose new root was removed from the files.
func (ff *filesFollower) abortFromFiles(ctx context.Context, r *document.Rotation, now time.Time) error {
	if err := ff.planner.Checker.CheckGoingBack(ff.config.Authority.Document(), now); err != nil {
		return fmt.Errorf("root %s was removed from the issuer files, but the rotation is not aborted: %w",
			r.ToRoot, err)
	}
	if err := ff.writer.audit(ctx, "files", fmt.Sprintf(
		"rotation %s of the root: aborted, because root %s was removed from the issuer files",
		r.ID, r.ToRoot)); err != nil {
		return err
	}
	return ff.config.Authority.ChangeAsLeader(ctx, func(next *document.Document) error {
		if now := next.Rotating(ff.config.Domain); now == nil || now.ID != r.ID {
			return replica.ErrUnchanged
		}
		return phases.Abort(next, ff.config.Domain, "files", now)
	})
}

// supplyFromFiles stores the files' issuer as the successor of the rotation in progress.
func supplyFromFiles(next *document.Document, td trust.Domain, set *plugged.Set) error {
	_, err := next.SupplySuccessor(td, nil, &document.Made{Certificate: set.Chain[0], Chain: set.Served()[1:]})
	return err
}

// allPassedExcept reports whether all gates other than the named one have passed.
func allPassedExcept(gates []phases.Gate, name string) bool {
	return !slices.ContainsFunc(gates, func(g phases.Gate) bool { return !g.Passed && g.Name != name })
}
