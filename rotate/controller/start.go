package controller

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file starts rotations, and applies admin commands to the one in progress.

// Request is an admin's request for a rotation.
type Request struct {
	Kind     document.AuthorityKind
	Reason   document.Reason
	Migrate  *phases.Target // if set, the target of a migration; Kind must be KindRoot
	Deadline time.Duration  // see phases.Request
	NewRoot  NewRoot
	Partial  *document.Portion // see phases.Request
	Force    bool              // start despite Plan.Breaks, and even if the old root cannot cross-sign
}

// rotation returns as much of the requested rotation as decides what it keeps and signs.
func (q Request) rotation() *document.Rotation {
	r := &document.Rotation{Reason: q.Reason}
	if q.Migrate != nil {
		r.Migration = new(document.Migration)
	}
	return r
}

// Start starts a rotation at an admin's request. It can be called on any replica.
func (m *Manager) Start(ctx context.Context, actor string, q Request) error {
	if q.Reason != document.ReasonRequested && !q.Reason.Urgent() {
		return fmt.Errorf("the reason must be %q or empty, not %.40q", document.ReasonCompromised, q.Reason)
	}
	m.config.Authority.Refresh(ctx) // validate against the newest document
	if m.config.Follows && q.replacesRoot() {
		return errFollows
	}
	root, err := m.findRoot(ctx, q)
	if err == nil {
		err = m.checkBreaks(q, root)
	}
	if err == nil && !q.replacesRoot() {
		err = m.checkParentSigns(ctx)
	}
	if err != nil {
		return err
	}
	if m.hasClusters(m.config.Authority.Document(), root, time.Now()) {
		_ = m.probeIntermediate(ctx, root, m.newDomain(q.Migrate)) // the rotation waits for a parent CA that is down
	}
	crossSigns := q.replacesRoot() && m.checkCrossSign(m.config.Authority.Document(), q) == nil
	return m.start(ctx, m.config.Authority.Change, phases.Request{
		Kind: q.Kind, Reason: q.Reason, Actor: actor, Migrate: q.Migrate, Deadline: q.Deadline, Root: root,
		Partial: q.Partial, Force: q.Force && (root != nil || q.Migrate != nil || crossSigns), Parented: m.config.Parent != nil,
	}, nil)
}

// leavingParent is a Parent that can tell whether it no longer signs under a root.
type leavingParent interface {
	HasLeft(ctx context.Context, td trust.Domain, root *x509.Certificate) bool
}

// checkParentSigns refuses a rotation of the issuer that no parent CA can finish. It allows one whose parent is down,
// or has a root that this server follows by itself.
func (m *Manager) checkParentSigns(ctx context.Context) error {
	a := m.config.Authority
	parent, canTell := m.config.Parent.(leavingParent)
	inUse := a.ExternalRoots()
	idle := a.Document().Rotating(m.config.Domain) == nil
	if !canTell || m.config.Follows || !idle || a.UsesFiles() || len(inUse) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	active := inUse[len(inUse)-1].Certificate
	if !parent.HasLeft(ctx, a.CurrentDomain(), active) || m.RootToFollow() != nil {
		return nil
	}
	newRoot := "FILE"
	if roots := m.config.Parent.Roots(); len(roots) > 0 {
		newRoot = pki.Fingerprint(roots[0])
	}
	return fmt.Errorf("the parent CA does not sign under the active root %s. To stay under that root, get the issuer "+
		"with `chancery authority csr` and `chancery authority import FILE`. To move to the parent's root, run "+
		"`chancery rotate start --root --new-root %s`", pki.ID(active), newRoot)
}

// changer stores a document change, either as the leader or from any replica.
type changer func(ctx context.Context, f func(next *document.Document) error) error

// start tries the request on a copy of the document, audits it, and then stores it. If also is not nil, it runs as part
// of the same change.
func (m *Manager) start(
	ctx context.Context, change changer, q phases.Request, also func(next *document.Document) error,
) error {
	c := m.config
	now := time.Now()
	if q.ID == "" {
		q.ID = newRotationID()
	}
	do := func(d *document.Document) error {
		if err := m.checkFollowed(d, q.Root, m.newDomain(q.Migrate), now); err != nil {
			return err
		}
		adds := q.Root != nil && d.State(c.Domain).Get(document.KindRoot, pki.ID(q.Root)) == nil
		if err := phases.Start(d, c.Domain, q, now); err != nil {
			return err
		}
		if adds {
			c.Authority.SetSVIDKeyType(d)
		}
		if also == nil {
			return nil
		}
		return also(d)
	}
	if err := m.checkSupported(Request{Kind: q.Kind, Reason: q.Reason, Migrate: q.Migrate}); err != nil {
		return err
	}
	trial := c.Authority.Document().Clone()
	if err := do(trial); err != nil {
		return err
	}
	detail := fmt.Sprintf("rotate start: rotation %s of the %s, reason %s", q.ID, q.Kind, q.Reason)
	if q.Deadline > 0 {
		detail += ", deadline " + q.Deadline.String()
	}
	if r := c.Authority.Document().Rotating(c.Domain); r != nil {
		detail += ", preempting rotation " + r.ID
	}
	if q.Migrate != nil {
		if err := m.checkConfig(q.Migrate.Domain); err != nil {
			return err
		}
		detail = "trust migrate start: " + phases.Describe(trial.Rotating(c.Domain))
	}
	if q.Partial != nil {
		detail = "rotate start: " + phases.Describe(trial.Rotating(c.Domain)) + ", reason " + string(q.Reason)
	}
	if q.Root != nil {
		detail += fmt.Sprintf(", to root %s (%s)", pki.ID(q.Root), pki.Fingerprint(q.Root))
	}
	if q.Force {
		detail += ", with --force"
	}
	if err := m.audit(ctx, q.Actor, detail); err != nil {
		return err
	}
	if err := change(ctx, m.keepingKeys(do)); err != nil {
		return err
	}
	notify.Wake(m.wake)
	return nil
}

func newRotationID() string {
	var id [8]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}

// checkSupported returns an error, with the remedy, if this CA cannot make the rotation.
func (m *Manager) checkSupported(q Request) error {
	switch {
	case m.config.Follows && q.replacesRoot():
		return errFollows
	case q.Migrate != nil:
		return m.config.Authority.Migratable(q.Migrate.Domain)
	case q.Kind == document.KindIssuer && !q.replacesRoot():
		return m.config.Authority.Rotatable(q.Kind)
	}
	return nil
}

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

// Change tries an admin command on a copy of the document, audits it, and then stores it. It can be called on any
// replica.
func (m *Manager) Change(ctx context.Context, actor string, c Change) error {
	td := m.config.Domain
	now := time.Now()
	m.config.Authority.Refresh(ctx) // validate against the newest document
	doc := m.config.Authority.Document()
	r := doc.Rotating(td)
	late := lateRollback(doc.Of(td), c.Rotation)
	switch {
	case c.What == "commit":
		return m.commit(ctx, actor)
	case c.What == "readmit":
		return m.readmit(ctx, actor, c)
	case c.What == "stop-cross-certificate" || c.What == "resume-cross-certificate":
		return m.serveCross(ctx, actor, c.What == "stop-cross-certificate", c.Force)
	case c.What == "rollback" && late != nil:
		return m.rollBackLate(ctx, actor, doc.Of(td), late)
	case c.What == "undo" && !canTurn(r):
		return m.undo(ctx, actor, c.Rotation)
	case c.What == "undo" && (r.Back || r.Reason == document.ReasonUndo):
		return fmt.Errorf("rotation %s is already returning to root %s", r.ID, r.ToRoot)
	case c.What == "undo":
		c.What = "rollback"
	}
	do := func(d *document.Document) error {
		r := d.Rotating(td)
		if r == nil {
			return errors.New("no rotation is in progress")
		}
		if c.Rotation != "" && c.Rotation != r.ID {
			return fmt.Errorf("rotation %.40q is not in progress; the current one is %s", c.Rotation, r.ID)
		}
		if err := m.checkLocalChange(r, c.What); err != nil {
			return err
		}
		switch c.What {
		case "pause":
			return phases.Pause(d, td, actor, now)
		case "resume":
			return phases.ResumeDespite(d, td, actor, phases.Evidence{StatusRecords: m.config.StatusRecords()},
				c.IgnoreFailures, now)
		case "abort":
			return phases.Abort(d, td, actor, now)
		case "rollback":
			return phases.Rollback(d, td, actor, now)
		case "override":
			return phases.Override(d, td, document.Override{Gate: c.Gate, Because: c.Because, Actor: actor}, now)
		case "skip":
			return phases.Override(d, td, document.Override{Gate: wait.Skip(c.Gate).Gate(), Because: c.Because, Actor: actor},
				now)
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
	if err := do(trial); err != nil {
		return err
	}
	if c.What == "abort" || c.What == "rollback" {
		if err := m.checkGoingBack(doc, now); err != nil {
			return err
		}
	}
	c.Rotation = doc.Rotating(td).ID // apply it only to the rotation that is audited
	return m.store(ctx, actor, c.auditDetail(doc.Rotating(td), trial.Rotating(td)), do)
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

// store audits an admin's change, and then stores it.
func (m *Manager) store(ctx context.Context, actor, detail string, do func(*document.Document) error) error {
	if err := m.audit(ctx, actor, detail); err != nil {
		return err
	}
	if err := m.config.Authority.Change(ctx, do); err != nil {
		return err
	}
	notify.Wake(m.wake)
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

// startIfDue starts a rotation if the plugged-in files, the parent or the policy call for one.
func (m *Manager) startIfDue(ctx context.Context, doc *document.Document, now time.Time) error {
	if asked, err := m.startFromFiles(ctx, now); asked {
		return err
	}
	kind, why := m.dueByPolicy(doc, now)
	q := phases.Request{Kind: kind, Reason: document.ReasonPolicy, Actor: "policy", Root: m.RootToFollow()}
	if q.Root != nil {
		q.Kind = document.KindRoot
		q.Actor = "the parent's new root"
		why = "the parent CA signs under root " + pki.ID(q.Root)
	}
	if why == "" {
		return nil
	}
	if !m.startRetry.isDue(now) {
		return m.startRetry.last
	}
	err := m.startRetry.record(m.start(ctx, m.config.Authority.ChangeAsLeader, q, nil), now)
	if err == nil {
		m.config.Logger.Info("rotation started by policy", "kind", string(q.Kind), "reason", why)
	}
	return err
}

// dueByPolicy returns the kind of authority that is due for rotation, and the reason. Both are empty if none is.
func (m *Manager) dueByPolicy(doc *document.Document, now time.Time) (document.AuthorityKind, string) {
	c := m.config
	if c.Authority.Rotatable(document.KindIssuer) != nil {
		return "", ""
	}
	root, err := doc.Active(c.Domain, document.KindRoot)
	if err != nil || !root.HasKey() { // package renewal asks the parent
		return "", ""
	}
	if m.rootIsDue(doc, now) && !m.awaitsDependents(doc, now) {
		return document.KindRoot, fmt.Sprintf("root %s is older than %s", root.ID, text.Duration(c.RootMaxAge))
	}
	issuer, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil || issuer.Expired(now) { // the authority itself replaces an expired issuer at once
		return "", ""
	}
	begin, lifetime, err := issuer.Lifetime()
	if err == nil && now.Sub(begin) > lifetime/2 &&
		!m.inCooldown(doc, document.KindIssuer, now, min(time.Hour, lifetime/8)) {
		return document.KindIssuer, fmt.Sprintf("issuer %s is past half of its lifetime", issuer.ID)
	}
	return "", ""
}

// rootIsDue reports whether a generated root has reached Config.RootMaxAge.
func (m *Manager) rootIsDue(doc *document.Document, now time.Time) bool {
	root, err := doc.Active(m.config.Domain, document.KindRoot)
	if err != nil || !root.HasKey() || m.config.RootMaxAge <= 0 {
		return false
	}
	cert, err := root.X509()
	isOld := err == nil && now.Sub(cert.NotBefore) >= m.config.RootMaxAge
	return isOld && !m.inCooldown(doc, document.KindRoot, now, 24*time.Hour) && m.rootAgeIsCertain(doc, now)
}

// inCooldown reports whether a rotation of this kind was recently aborted, rolled back, undone or preempted. The
// policy then gives the admin time before it starts another.
func (m *Manager) inCooldown(
	doc *document.Document, kind document.AuthorityKind, now time.Time, cooldown time.Duration,
) bool {
	for _, p := range doc.Of(m.config.Domain).Past {
		wentBack := p.Outcome != document.OutcomeDone || p.Reason == document.ReasonUndo
		if p.Kind == kind && wentBack && now.Sub(p.Ended).Abs() < cooldown {
			return true
		}
	}
	return false
}

// keepingKeys extends a change, so that it also stores the plugged-in keys that the rotation needs afterwards.
func (m *Manager) keepingKeys(f func(*document.Document) error) func(*document.Document) error {
	return func(next *document.Document) error {
		if err := f(next); err != nil {
			return err
		}
		return m.config.Authority.SealSigningKeys(next)
	}
}
