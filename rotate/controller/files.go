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
	"github.com/chancery-project/chancery/trust/pki"
)

// This file makes rotations follow the plugged-in files.

// startFromFiles starts a rotation to a root that was added to the plugged-in files, and reports whether the files ask
// for one.
//
// If the files were replaced as a whole, any replica starts it. Its files may be the first to change, and it must store
// the old key before it restarts. Otherwise the leader does, once the files' issuer is the active one.
func (m *Manager) startFromFiles(ctx context.Context, now time.Time) (asked bool, _ error) {
	a := m.config.Authority
	set, step, err := a.Files.Swap(now)
	if set == nil || err != nil || a.Document().Rotating(m.config.Domain) != nil {
		return false, nil // the authority reports rejected files
	}
	m.logFilesHint(step.Hint)
	if step.Kind != authority.SwapAdd {
		return false, nil
	}
	change := a.Change
	also := func(*document.Document) error { return nil }
	// Files with one root were replaced as a whole. Storing their issuer with the start tells the other replicas that
	// this one's files no longer have the old key.
	if len(set.Roots) == 1 {
		also = func(next *document.Document) error { return m.supplyFromFiles(next, set) }
	}
	// The new root was only added, and the files' issuer is still under the old root.
	if authority.FilesRootID(set) != pki.ID(step.Root) {
		active, err := a.Document().Active(m.config.Domain, document.KindIssuer)
		if err != nil || !a.IsLeader() || active.ID != pki.ID(set.Chain[0]) {
			return true, err
		}
		change = a.ChangeAsLeader
	}
	if !m.startRetry.isDue(now) {
		return true, m.startRetry.last
	}
	q := phases.Request{Kind: document.KindRoot, Reason: document.ReasonFiles, Actor: "files", Root: step.Root}
	err = m.start(ctx, change, q, also)
	if r := a.Document().Rotating(m.config.Domain); r != nil && r.ToRoot == pki.ID(step.Root) {
		err = nil // another replica may have been faster
		m.config.Logger.Info("the issuer files contain a new root; starting a rotation", "root", r.ToRoot)
	}
	return true, m.startRetry.record(err, now)
}

// followFiles applies changes of the plugged-in files to the rotation in progress. A rotation that the files started
// fails on a server without them, where the old root would look as if it had been removed.
func (m *Manager) followFiles(ctx context.Context, now time.Time) error {
	a := m.config.Authority
	r := a.Document().Rotating(m.config.Domain)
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
	m.logFilesHint(step.Hint)
	switch {
	case step.Kind == authority.SwapBack:
		return m.abortFromFiles(ctx, r, now)
	case step.Kind == authority.SwapNext && r.Phase == document.PhaseDistribute && r.Paused == nil:
		return m.takeSuccessor(ctx, r, set, now)
	}
	return nil
}

// takeSuccessor makes the files' issuer the rotation's successor. While the files list both roots, an admin changes
// them by hand and replicas may differ for long. The issuer then waits until all consumers have its root, because a
// replica that lacks its key publishes no new CRLs.
func (m *Manager) takeSuccessor(ctx context.Context, r *document.Rotation, set *plugged.Set, now time.Time) error {
	a := m.config.Authority
	td := m.config.Domain
	id := pki.ID(set.Chain[0])
	// Waiting is possible only while the issuer in use can still sign certificates with the full lifetime.
	byHand := r.Reason == document.ReasonFiles && len(set.Roots) > 1 && a.Signing.InUse() != nil &&
		now.Add(m.config.LeafTTL).Before(a.Signing.InUse().NotAfter())
	if r.ToIssuer == id {
		return nil
	}
	awaitsConsumers := r.ToIssuer == "" && byHand &&
		!allPassedExcept(phases.Gates(a.Document(), td, m.CurrentEvidence(r, now), now), phases.GateSuccessor)
	if awaitsConsumers {
		return nil
	}
	if err := m.audit(ctx, "files",
		fmt.Sprintf("rotation %s of the root: the issuer files contain issuer %s", r.ID, id)); err != nil {
		return err
	}
	return a.ChangeAsLeader(ctx, m.keepingKeys(func(next *document.Document) error {
		if now := next.Rotating(td); now == nil || now.ID != r.ID || now.Phase != document.PhaseDistribute ||
			now.ToIssuer != r.ToIssuer {
			return replica.ErrUnchanged
		}
		return m.supplyFromFiles(next, set)
	}))
}

// supplyFromFiles stores the files' issuer as the successor of the rotation in progress.
func (m *Manager) supplyFromFiles(next *document.Document, set *plugged.Set) error {
	_, err := next.SupplySuccessor(m.config.Domain, nil,
		&document.Made{Certificate: set.Chain[0], Chain: set.Served()[1:]})
	return err
}

// allPassedExcept reports whether all gates other than the named one have passed.
func allPassedExcept(gates []phases.Gate, name string) bool {
	return !slices.ContainsFunc(gates, func(g phases.Gate) bool { return !g.Passed && g.Name != name })
}

// abortFromFiles aborts a rotation whose new root was removed from the files.
func (m *Manager) abortFromFiles(ctx context.Context, r *document.Rotation, now time.Time) error {
	if err := m.CheckGoingBack(m.config.Authority.Document(), now); err != nil {
		return fmt.Errorf("root %s was removed from the issuer files, but the rotation is not aborted: %w",
			r.ToRoot, err)
	}
	if err := m.audit(ctx, "files", fmt.Sprintf(
		"rotation %s of the root: aborted, because root %s was removed from the issuer files",
		r.ID, r.ToRoot)); err != nil {
		return err
	}
	return m.config.Authority.ChangeAsLeader(ctx, func(next *document.Document) error {
		if now := next.Rotating(m.config.Domain); now == nil || now.ID != r.ID {
			return replica.ErrUnchanged
		}
		return phases.Abort(next, m.config.Domain, "files", now)
	})
}
