package controller

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
)

// autoStarter starts the rotations that need no admin. Only Manager.Run uses it.
type autoStarter struct {
	config   *Config
	planner  *planner.Planner
	progress *progressLog
	starter  *Starter

	startRetry retry
}

// startIfDue starts a rotation if the plugged-in files, the parent or the policy call for one.
func (as *autoStarter) startIfDue(ctx context.Context, doc *document.Document, now time.Time) error {
	if asked, err := as.startFromFiles(ctx, now); asked {
		return err
	}
	kind, why := as.planner.Policy.DueByPolicy(doc, now)
	q := phases.Request{Kind: kind, Reason: document.ReasonPolicy, Actor: "policy", Root: as.planner.Policy.RootToFollow()}
	if q.Root != nil {
		q.Kind = document.KindRoot
		q.Actor = "the parent's new root"
		why = "the parent CA signs under root " + pki.ID(q.Root)
	}
	if why == "" {
		return nil
	}
	if !as.startRetry.isDue(now) {
		return as.startRetry.last
	}
	err := as.startRetry.record(as.starter.start(ctx, as.config.Authority.ChangeAsLeader, q, nil), now)
	if err == nil {
		as.config.Logger.Info("rotation started by policy", "kind", string(q.Kind), "reason", why)
	}
	return err
}

// startFromFiles starts a rotation to a root that was added to the plugged-in files, and reports whether the files ask
// for one.
//
// If the files were replaced as a whole, any replica starts it. Its files may be the first to change, and it must store
// the old key before it restarts. Otherwise the leader does, once the files' issuer is the active one.
func (as *autoStarter) startFromFiles(ctx context.Context, now time.Time) (asked bool, _ error) {
	a := as.config.Authority
	set, step, err := a.Files.Swap(now)
	if set == nil || err != nil || a.Document().Rotating(as.config.Domain) != nil {
		return false, nil // the authority reports rejected files
	}
	as.progress.logFilesHint(step.Hint)
	if step.Kind != authority.SwapAdd {
		return false, nil
	}
	change := a.Change
	also := func(*document.Document) error { return nil }
	// Files with one root were replaced as a whole. Storing their issuer with the start tells the other replicas that
	// this one's files no longer have the old key.
	if len(set.Roots) == 1 {
		also = func(next *document.Document) error { return supplyFromFiles(next, as.config.Domain, set) }
	}
	// The new root was only added, and the files' issuer is still under the old root.
	if authority.FilesRootID(set) != pki.ID(step.Root) {
		active, err := a.Document().Active(as.config.Domain, document.KindIssuer)
		if err != nil || !a.IsLeader() || active.ID != pki.ID(set.Chain[0]) {
			return true, err
		}
		change = a.ChangeAsLeader
	}
	if !as.startRetry.isDue(now) {
		return true, as.startRetry.last
	}
	q := phases.Request{Kind: document.KindRoot, Reason: document.ReasonFiles, Actor: "files", Root: step.Root}
	err = as.starter.start(ctx, change, q, also)
	if r := a.Document().Rotating(as.config.Domain); r != nil && r.ToRoot == pki.ID(step.Root) {
		err = nil // another replica may have been faster
		as.config.Logger.Info("the issuer files contain a new root; starting a rotation", "root", r.ToRoot)
	}
	return true, as.startRetry.record(err, now)
}
