package controller

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
)

// Replacement is a root rotation that the config asks for. It names the root to replace, and its rotation's ID follows
// from its fields. So it starts once, however often and in whatever order the replicas restart.
type Replacement struct {
	Root     string // ID or fingerprint of the root to replace
	With     string // see planner.ParseNewRoot
	Reason   document.Reason
	Migrate  *phases.Target    // nil unless it is a migration
	Partial  *document.Portion // nil unless it is a root rotation with a share
	Deadline time.Duration     // 0 for none
	Force    bool              // see planner.Request
	Paused   bool              // the rotation should be paused
	Rollback bool              // the rotation should be rolled back, or never start
}

// id returns the ID of the replacement's rotation.
func (p *Replacement) id() string {
	to := ""
	if p.Migrate != nil {
		to = p.Migrate.Domain.String()
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", p.Root, p.With, p.Reason, to))
	return hex.EncodeToString(sum[:8])
}

// pending reports whether the replacement has yet to start.
func (p *Replacement) pending(state *document.DomainState) bool {
	return !p.Rollback && !p.started(state)
}

// started reports whether the replacement's rotation is in progress or has finished.
func (p *Replacement) started(state *document.DomainState) bool {
	id := p.id()
	running := state.Rotation != nil && state.Rotation.ID == id
	return running || slices.ContainsFunc(state.Past, func(r document.PastRotation) bool { return r.ID == id })
}

// checkRollback returns an error if the config asks to roll back a root rotation that it did not start.
func (p *Replacement) checkRollback(state *document.DomainState) error {
	r := state.Rotation
	if !p.Rollback || r == nil || r.Kind != document.KindRoot || r.Back || p.started(state) {
		return nil
	}
	return fmt.Errorf("`rollback` does not apply to rotation %s, which these values did not start; restore the "+
		"values that did, or run `chancery rotate rollback`", r.ID)
}

// checkRoot returns an error unless the root to replace is the active one.
func (m *Manager) checkRoot(doc *document.Document, p *Replacement) error {
	root, err := doc.Active(m.config.Domain, document.KindRoot)
	if err != nil {
		return err
	}
	// A compromise may also name the predecessor of the rotation in progress; see phases.Start.
	named := []*document.Authority{root}
	if s := doc.Of(m.config.Domain); s.Rotation != nil && p.Reason == document.ReasonCompromised {
		named = append(named, s.Authorities.Get(document.KindRoot, s.Rotation.FromRoot))
	}
	for _, x := range slices.DeleteFunc(named, func(x *document.Authority) bool { return x == nil }) {
		if cert, err := x.X509(); err == nil && (p.Root == x.ID || p.Root == pki.Fingerprint(cert)) {
			return nil
		}
	}
	return fmt.Errorf("it names root %s, but the active root is %s", p.Root, root.ID)
}

// followConfig starts the configured replacement, and applies its settings to its rotation. The leader does that. So
// does a replica that cannot sign, because in a rolling restart its config may be the only new one until it is ready.
func (m *Manager) followConfig(ctx context.Context, now time.Time) {
	a := m.config.Authority
	p := m.config.Replacement
	if p == nil {
		return
	}
	var err error
	switch doc := a.Document(); {
	// This replica leaves the replacement to the leader.
	case !a.IsLeader() && (a.Signing.InUse() != nil || !p.pending(doc.Of(m.config.Domain))):
		m.configRetry = retry{}
	case !m.configRetry.isDue(now):
		return
	case p.pending(doc.Of(m.config.Domain)):
		err = m.startReplacement(ctx, p)
	}
	if err == nil && a.IsLeader() {
		err = m.steerReplacement(ctx, p)
	}
	if errors.Is(err, replica.ErrNotLeader) || ctx.Err() != nil {
		return
	}
	m.configRetry.record(err, now)
	m.configFailure.Record(ctx, err)
}

// startReplacement starts the replacement's rotation. It repeats its checks on the newest document, because another
// replica may be starting the same rotation.
func (m *Manager) startReplacement(ctx context.Context, p *Replacement) error {
	a := m.config.Authority
	if err := m.checkRoot(a.Document(), p); err != nil {
		return err
	}
	with, err := planner.ParseNewRoot(p.With)
	if err != nil {
		return err
	}
	root, err := m.FindRoot(ctx, planner.Request{Kind: document.KindRoot, Migrate: p.Migrate, NewRoot: with})
	if err == nil {
		err = m.checkReplacementBreaks(p, root)
	}
	if err != nil {
		return err
	}
	change := func(ctx context.Context, start func(*document.Document) error) error {
		return a.Change(ctx, func(next *document.Document) error {
			if !p.pending(next.Of(m.config.Domain)) {
				return replica.ErrUnchanged
			}
			if err := m.checkRoot(next, p); err != nil {
				return err
			}
			return start(next)
		})
	}
	return m.start(ctx, change, phases.Request{
		ID: p.id(), Kind: document.KindRoot, Reason: p.Reason, Actor: document.ActorConfig, Migrate: p.Migrate,
		Deadline: p.Deadline, Root: root, Partial: p.Partial, Force: p.Force,
	}, nil)
}

// checkReplacementBreaks refuses a planned replacement that is certain to break something, unless the config insists.
// A server that cannot sign needs the rotation, so for it only the gate chain checks the CRLs.
func (m *Manager) checkReplacementBreaks(p *Replacement, root *x509.Certificate) error {
	if p.Force || p.Reason == document.ReasonCompromised {
		return nil
	}
	if gaps := m.GapBreaks(root); len(gaps) > 0 && m.config.Authority.Signing.InUse() != nil {
		return fmt.Errorf("%s. Correct that, or set rotation.replace.force", gaps[0])
	}
	return m.CheckMigrationBreaks(p.Migrate)
}

// steerReplacement makes the one change, if any, that brings the replacement's rotation closer to the config.
func (m *Manager) steerReplacement(ctx context.Context, p *Replacement) error {
	state := m.config.Authority.Document().Of(m.config.Domain)
	r := state.Rotation
	// Once the old root is removed, a rollback needs a new rotation: an undo, or a migration in the other direction.
	if u := state.Undo; p.Rollback && u != nil && u.Rotation == p.id() && !canTurn(r) && !undone(state) {
		return m.undo(ctx, document.ActorConfig, u.Rotation)
	}
	if last := lateRollback(state, ""); p.Rollback && last != nil && last.ID == p.id() {
		if migrated := last.Migration != nil && !last.Back && last.Outcome == document.OutcomeDone; migrated {
			return m.migrateBack(ctx, document.ActorConfig, last)
		}
	}
	if r == nil || r.ID != p.id() {
		return nil
	}
	c := Change{Rotation: r.ID}
	paused := p.Paused && !p.Rollback
	switch {
	case p.Rollback && !r.Back:
		c.What = "rollback"
	case paused && r.Paused == nil:
		c.What = "pause"
	case !paused && r.PausedBy == document.ActorConfig:
		c.What = "resume"
	case p.Deadline > 0 && r.Deadline.IsZero():
		c.What = "deadline"
		c.Deadline = p.Deadline
	case p.Force && m.awaitsChain(r):
		c.What = "override"
		c.Gate = phases.GateChain
		c.Because = "rotation.replace.force is set"
	case p.widens(r):
		has, _ := r.Portion()
		c.What = "issue"
		c.Share = new(max(p.portion().Share, has.Share))
		c.Namespaces = p.portion().Namespaces
	default:
		return nil
	}
	return m.Change(ctx, document.ActorConfig, c)
}

// awaitsChain reports whether the gate chain holds a rotation.
func (m *Manager) awaitsChain(r *document.Rotation) bool {
	now := time.Now()
	gates := phases.Gates(m.config.Authority.Document(), m.config.Domain, m.CurrentEvidence(r, now), now)
	return slices.ContainsFunc(gates, func(g phases.Gate) bool { return g.Name == phases.GateChain && !g.Passed })
}

// undone reports whether the last root rotation was an undo. If an admin has aborted it, the config starts no other.
func undone(state *document.DomainState) bool {
	i := slices.IndexFunc(state.Past, func(p document.PastRotation) bool { return p.Kind == document.KindRoot })
	return i >= 0 && state.Past[i].Reason == document.ReasonUndo
}

// portion returns the identities that the config moves.
func (p *Replacement) portion() document.Portion {
	switch {
	case p.Migrate != nil:
		return document.Portion{Share: p.Migrate.Share, Namespaces: p.Migrate.Namespaces}
	case p.Partial != nil:
		return *p.Partial
	}
	return document.Portion{Share: phases.All}
}

// widens reports whether the config moves identities that the rotation does not move yet.
func (p *Replacement) widens(r *document.Rotation) bool {
	has, shared := r.Portion()
	if !shared || r.Back || has.Share >= phases.All {
		return false
	}
	unmoved := func(namespace string) bool { return !slices.Contains(has.Namespaces, namespace) }
	return p.portion().Share > has.Share || slices.ContainsFunc(p.portion().Namespaces, unmoved)
}

// ReplacementError returns why the configured replacement is not applied, or nil.
func (m *Manager) ReplacementError() error {
	p := m.config.Replacement
	doc := m.config.Authority.Document()
	failed := m.configFailure.Err()
	if p == nil || failed != nil {
		return failed
	}
	if state := doc.Of(m.config.Domain); !p.pending(state) {
		return p.checkRollback(state)
	}
	if err := m.checkRoot(doc, p); err != nil || m.config.Authority.IsLeader() {
		return err
	}
	return errors.New("the leader has not started it; its config may be older, or its status has the reason")
}
