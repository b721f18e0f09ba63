package controller

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// Change is an admin command for the rotation in progress.
type Change struct {
	What     string        // see ChangeRotationRequest in the API
	Gate     string        // for override; for skip, a wait.Skip
	Because  string        // for override, skip, retire and readmit
	Rotation string        // the rotation's ID; empty for whichever is in progress
	Deadline time.Duration // for deadline, counted from now
	// For issue: see phases.Issue.
	Share      *int
	Namespaces []string
	// For resume: see phases.ResumeDespite.
	IgnoreFailures bool
	// For readmit: see document.DomainState.Readmit.
	Root   string
	Stolen *x509.Certificate
	// For stop-cross-certificate: stop it although Linkerd proxies still trust its signer.
	Force bool
}

// ReadmitTerms is what an admin confirms by readmitting a root.
const ReadmitTerms = "the thief has neither the root's key nor another certificate under it"

// Commands applies admin commands to the rotation in progress. It is safe for concurrent use.
type Commands struct {
	config    *Config
	planner   *planner.Planner
	rollbacks *Rollbacks
	writer    *auditedWriter
}

// Change tries an admin command on a copy of the document, audits it, and then stores it. It can be called on any
// replica.
func (cm *Commands) Change(ctx context.Context, actor string, c Change) error {
	td := cm.config.Domain
	now := time.Now()
	cm.config.Authority.Refresh(ctx) // validate against the newest document
	doc := cm.config.Authority.Document()
	r := doc.Rotating(td)
	late := lateRollback(doc.Of(td), c.Rotation)
	// These commands need no rotation in progress, and have their own functions. An undo while the old root is still
	// trusted is the same as a rollback.
	switch {
	case c.What == "commit":
		return cm.rollbacks.commit(ctx, actor)
	case c.What == "readmit":
		return cm.readmit(ctx, actor, c)
	case c.What == "stop-cross-certificate" || c.What == "resume-cross-certificate":
		return cm.serveCross(ctx, actor, c.What == "stop-cross-certificate", c.Force)
	case c.What == "rollback" && late != nil:
		return cm.rollbacks.rollBackLate(ctx, actor, doc.Of(td), late)
	case c.What == "undo" && !canTurn(r):
		return cm.rollbacks.undo(ctx, actor, c.Rotation)
	case c.What == "undo" && (r.Back || r.Reason == document.ReasonUndo):
		return fmt.Errorf("rotation %s is already returning to root %s", r.ID, r.ToRoot)
	case c.What == "undo":
		c.What = "rollback"
	}
	apply := func(d *document.Document) error {
		r := d.Rotating(td)
		if r == nil {
			return errors.New("no rotation is in progress")
		}
		if c.Rotation != "" && c.Rotation != r.ID {
			return fmt.Errorf("rotation %.40q is not in progress; the current one is %s", c.Rotation, r.ID)
		}
		if err := cm.checkLocalChange(r, c.What); err != nil {
			return err
		}
		switch c.What {
		case "pause":
			return phases.Pause(d, td, actor, now)
		case "resume":
			return phases.ResumeDespite(d, td, actor, phases.Evidence{StatusRecords: cm.config.StatusRecords.All()},
				c.IgnoreFailures, now)
		case "abort":
			return phases.Abort(d, td, actor, now)
		case "rollback":
			return phases.Rollback(d, td, actor, now)
		case "override":
			return phases.Override(d, td, document.Override{Gate: c.Gate, Because: c.Because, Actor: actor}, now)
		case "skip":
			gate := wait.Skip(c.Gate).Gate()
			return phases.Override(d, td, document.Override{Gate: gate, Because: c.Because, Actor: actor}, now)
		case "hurry":
			return hurry(r)
		case "retire":
			return phases.Retire(d, td, actor, c.Because, now)
		case "deadline":
			return phases.SetDeadline(d, td, actor, c.Deadline, now)
		case "issue":
			return phases.Issue(d, td, actor, c.Share, c.Namespaces, now)
		}
		return fmt.Errorf("unknown change %.40q; use pause, resume, abort, rollback, retire, deadline, override, "+
			"skip, hurry, issue, undo, commit or readmit", c.What)
	}
	trial := doc.Clone()
	if err := apply(trial); err != nil {
		return err
	}
	if c.What == "abort" || c.What == "rollback" {
		if err := cm.planner.Checker.CheckGoingBack(doc, now); err != nil {
			return err
		}
	}
	c.Rotation = doc.Rotating(td).ID // apply it only to the rotation that is audited
	return cm.writer.store(ctx, actor, c.auditDetail(doc.Rotating(td), trial.Rotating(td)), apply)
}

// checkLocalChange refuses the commands that would take a followed rotation out of step. Pause and override affect only
// this cluster's gates, and retire is for a parent that cannot be reached.
func (cm *Commands) checkLocalChange(r *document.Rotation, what string) error {
	leavesStep := slices.Contains([]string{"abort", "rollback", "deadline", "issue"}, what)
	if leavesStep && cm.config.Follows && r.Kind == document.KindRoot {
		return planner.ErrFollows
	}
	return nil
}

// readmit lifts the bar on a root whose stolen issuer has expired. It changes no trust: only a rotation does that.
func (cm *Commands) readmit(ctx context.Context, actor string, c Change) error {
	if cm.config.Follows {
		return planner.ErrFollows
	}
	a := cm.config.Authority
	now := a.Clock().Earliest(time.Now())
	do := func(d *document.Document) error {
		return d.Of(cm.config.Domain).Taints().Readmit(c.Root, c.Stolen, now)
	}
	if err := do(a.Document().Clone()); err != nil {
		return err
	}
	detail := fmt.Sprintf("rotate readmit: root %s, because %q; the admin confirms that %s",
		c.Root, c.Because, ReadmitTerms)
	return cm.writer.store(ctx, actor, detail, do)
}

// hurry makes a rotation continue as if it had started with --now.
func hurry(r *document.Rotation) error {
	switch {
	case r.Reason.Urgent() || r.Back:
		return fmt.Errorf("rotation %s already replaces certificates at once", r.ID)
	case r.Reason == document.ReasonFiles:
		return fmt.Errorf("rotation %s follows the plugged-in files, so it keeps its pace", r.ID)
	}
	r.Reason = document.ReasonNow
	return nil
}

// auditDetail describes a command for the audit log, given the rotation before and after it.
func (c Change) auditDetail(before, after *document.Rotation) string {
	command := "rotate"
	if before.Migration != nil {
		command = "trust migrate"
	}
	switch c.What {
	case "override":
		return fmt.Sprintf("%s override: gate %s of rotation %s, because %q", command, c.Gate, c.Rotation, c.Because)
	case "skip":
		return fmt.Sprintf("%s skip: %s in rotation %s, because %q", command, wait.Skip(c.Gate), c.Rotation, c.Because)
	case "retire":
		return fmt.Sprintf("rotate retire: root %s is removed in phase %s of rotation %s, because %q", before.FromRoot,
			before.Phase, c.Rotation, c.Because)
	case "deadline":
		return fmt.Sprintf("rotate deadline: rotation %s proceeds without lagging consumers in %s",
			c.Rotation, c.Deadline)
	case "issue":
		return fmt.Sprintf("%s issue: %s", command, phases.Describe(after))
	}
	return fmt.Sprintf("%s %s: rotation %s", command, c.What, c.Rotation)
}
