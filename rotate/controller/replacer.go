package controller

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
)

// replacer starts and steers the rotation of Config.Replacement. Only err is safe for concurrent use.
type replacer struct {
	config    *Config
	planner   *planner.Planner
	starter   *Starter
	rollbacks *Rollbacks
	commands  *Commands

	configRetry   retry
	configFailure task.Failure
}

func newReplacer(c *Config, pl *planner.Planner, s *Starter, commands *Commands, rollbacks *Rollbacks) *replacer {
	rp := &replacer{config: c, planner: pl, starter: s, commands: commands, rollbacks: rollbacks}
	rp.configFailure = task.Failure{
		Logger: c.Logger, Message: "cannot apply rotation.replace; retrying", EachReason: true,
	}
	return rp
}

// followConfig starts the configured replacement, and applies its settings to its rotation. The leader does that. So
// does a replica that cannot sign, because in a rolling restart its config may be the only new one until it is ready.
func (rp *replacer) followConfig(ctx context.Context, now time.Time) {
	a := rp.config.Authority
	p := rp.config.Replacement
	var err error
	switch doc := a.Document(); {
	// This replica leaves the replacement to the leader.
	case !a.IsLeader() && (a.Signing.InUse() != nil || !p.pending(doc.Of(rp.config.Domain))):
		rp.configRetry = retry{}
	case !rp.configRetry.isDue(now):
		return
	case p.pending(doc.Of(rp.config.Domain)):
		err = rp.startReplacement(ctx, p)
	}
	if err == nil && a.IsLeader() {
		err = rp.steerReplacement(ctx, p)
	}
	if errors.Is(err, replica.ErrNotLeader) || ctx.Err() != nil {
		return
	}
	rp.configRetry.record(err, now)
	rp.configFailure.Record(ctx, err)
}

// startReplacement starts the replacement's rotation. It repeats its checks on the newest document, because another
// replica may be starting the same rotation.
func (rp *replacer) startReplacement(ctx context.Context, p *Replacement) error {
	a := rp.config.Authority
	if err := rp.checkRoot(a.Document(), p); err != nil {
		return err
	}
	with, err := planner.ParseNewRoot(p.With)
	if err != nil {
		return err
	}
	q := planner.Request{Kind: document.KindRoot, Migrate: p.Migrate, NewRoot: with}
	root, err := rp.planner.NewRoots.FindRoot(ctx, q)
	if err == nil {
		err = rp.checkReplacementBreaks(p, root)
	}
	if err != nil {
		return err
	}
	change := func(ctx context.Context, start func(*document.Document) error) error {
		return a.Change(ctx, func(next *document.Document) error {
			if !p.pending(next.Of(rp.config.Domain)) {
				return replica.ErrUnchanged
			}
			if err := rp.checkRoot(next, p); err != nil {
				return err
			}
			return start(next)
		})
	}
	return rp.starter.start(ctx, change, phases.Request{
		ID: p.id(), Kind: document.KindRoot, Reason: p.Reason, Actor: document.ActorConfig, Migrate: p.Migrate,
		Deadline: p.Deadline, Root: root, Partial: p.Partial, Force: p.Force,
	}, nil)
}

// checkRoot returns an error unless the root to replace is the active one.
func (rp *replacer) checkRoot(doc *document.Document, p *Replacement) error {
	root, err := doc.Active(rp.config.Domain, document.KindRoot)
	if err != nil {
		return err
	}
	// A compromise may also name the predecessor of the rotation in progress; see phases.Start.
	named := []*document.Authority{root}
	if s := doc.Of(rp.config.Domain); s.Rotation != nil && p.Reason == document.ReasonCompromised {
		named = append(named, s.Authorities.Get(document.KindRoot, s.Rotation.FromRoot))
	}
	for _, x := range slices.DeleteFunc(named, func(x *document.Authority) bool { return x == nil }) {
		if cert, err := x.X509(); err == nil && (p.Root == x.ID || p.Root == pki.Fingerprint(cert)) {
			return nil
		}
	}
	return fmt.Errorf("it names root %s, but the active root is %s", p.Root, root.ID)
}

// checkReplacementBreaks refuses a planned replacement that is certain to break something, unless the config insists.
// A server that cannot sign needs the rotation, so for it only the gate chain checks the CRLs.
func (rp *replacer) checkReplacementBreaks(p *Replacement, root *x509.Certificate) error {
	if p.Force || p.Reason == document.ReasonCompromised {
		return nil
	}
	if gaps := rp.planner.CRLGaps.GapBreaks(root); len(gaps) > 0 && rp.config.Authority.Signing.InUse() != nil {
		return fmt.Errorf("%s. Correct that, or set rotation.replace.force", gaps[0])
	}
	return rp.planner.Migrations.CheckMigrationBreaks(p.Migrate)
}

// steerReplacement makes the one change, if any, that brings the replacement's rotation closer to the config.
func (rp *replacer) steerReplacement(ctx context.Context, p *Replacement) error {
	state := rp.config.Authority.Document().Of(rp.config.Domain)
	r := state.Rotation
	// Once the old root is removed, a rollback needs a new rotation: an undo, or a migration in the other direction.
	if u := state.Undo; p.Rollback && u != nil && u.Rotation == p.id() && !canTurn(r) && !undone(state) {
		return rp.rollbacks.undo(ctx, document.ActorConfig, u.Rotation)
	}
	if last := lateRollback(state, ""); p.Rollback && last != nil && last.ID == p.id() {
		if migrated := last.Migration != nil && !last.Back && last.Outcome == document.OutcomeDone; migrated {
			return rp.rollbacks.migrateBack(ctx, document.ActorConfig, last)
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
	case p.Force && rp.awaitsChain(r):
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
	return rp.commands.Change(ctx, document.ActorConfig, c)
}

// awaitsChain reports whether the gate chain holds a rotation.
func (rp *replacer) awaitsChain(r *document.Rotation) bool {
	now := time.Now()
	doc := rp.config.Authority.Document()
	gates := phases.Gates(doc, rp.config.Domain, rp.planner.Gatherer.CurrentEvidence(r, now), now)
	return slices.ContainsFunc(gates, func(g phases.Gate) bool { return g.Name == phases.GateChain && !g.Passed })
}

// err returns why the configured replacement is not applied, or nil.
func (rp *replacer) err() error {
	p := rp.config.Replacement
	doc := rp.config.Authority.Document()
	failed := rp.configFailure.Err()
	if failed != nil {
		return failed
	}
	if state := doc.Of(rp.config.Domain); !p.pending(state) {
		return p.checkRollback(state)
	}
	if err := rp.checkRoot(doc, p); err != nil || rp.config.Authority.IsLeader() {
		return err
	}
	return errors.New("the leader has not started it; its config may be older, or its status has the reason")
}

// undone reports whether the last root rotation was an undo. If an admin has aborted it, the config starts no other.
func undone(state *document.DomainState) bool {
	i := slices.IndexFunc(state.Past, func(p document.PastRotation) bool { return p.Kind == document.KindRoot })
	return i >= 0 && state.Past[i].Reason == document.ReasonUndo
}
