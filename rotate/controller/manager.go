package controller

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// Manager runs the rotations of one CA, as its Planner advises. Admins start and change them through its other exported
// fields.
type Manager struct {
	Planner   *planner.Planner
	Starter   *Starter
	Commands  *Commands
	Rollbacks *Rollbacks

	config      *Config
	wake        chan struct{}
	stepFailure task.Failure
	replacer    *replacer // nil without Config.Replacement

	// These fields are used only by Run's goroutine.
	progress     *progressLog
	clock        *clockGuard
	auto         *autoStarter
	files        *filesFollower
	stepper      *stepper
	leadingSince time.Time // zero while this replica is not the leader
}

// New returns a manager. From then on, the authority leaves the renewal of locally signed issuers to it.
func New(c Config) *Manager {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	m := &Manager{Planner: planner.New(&c.Config), config: &c, wake: make(chan struct{}, 1)}
	m.stepFailure = task.Failure{
		Logger: c.Logger, Message: "rotation step failed; retrying", Recovered: "the rotation's steps succeed again",
		Severe: true, EachReason: true,
	}
	m.progress = newProgressLog(&c, m.Planner)
	writer := &auditedWriter{config: &c, wake: m.wake}
	m.Starter = &Starter{config: &c, planner: m.Planner, writer: writer}
	m.Rollbacks = &Rollbacks{config: &c, planner: m.Planner, starter: m.Starter, writer: writer}
	m.Commands = &Commands{config: &c, planner: m.Planner, rollbacks: m.Rollbacks, writer: writer}
	m.clock = &clockGuard{config: &c}
	m.auto = &autoStarter{config: &c, planner: m.Planner, progress: m.progress, starter: m.Starter}
	m.files = &filesFollower{config: &c, planner: m.Planner, progress: m.progress, writer: writer}
	m.stepper = &stepper{config: &c, progress: m.progress, writer: writer, audited: map[string]bool{}}
	if c.Replacement != nil {
		m.replacer = newReplacer(&c, m.Planner, m.Starter, m.Commands, m.Rollbacks)
	}
	if c.Metrics != nil {
		c.Metrics.MustRegister(m.progress.finished, collector{m.Status})
	}
	c.Authority.Renewer.Staged()
	c.Authority.Activator.Vet(m.Planner.Issuers)
	return m
}

const (
	// tick is the interval between passes without a wake-up, because gates also pass with time.
	tick = time.Second
	// maxSteps bounds the steps of one pass.
	maxSteps = 10
)

// Run logs the progress of rotations, and advances them while this replica is the leader, until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	loop := task.Loop{Every: tick, Wake: m.wake, Changed: task.Signals{m.config.StatusRecords.Changed}}
	return loop.Run(ctx, task.Do(func() { m.reconcile(ctx, time.Now()) }))
}

// reconcile runs one pass of the rotation loop.
func (m *Manager) reconcile(ctx context.Context, now time.Time) {
	a := m.config.Authority
	m.progress.logChanges(a.Document(), now)
	if m.replacer != nil {
		m.replacer.followConfig(ctx, now)
	}
	if !a.IsLeader() {
		m.leadingSince = time.Time{}
		_, err := m.auto.startFromFiles(ctx, now)
		m.stepFailure.Record(ctx, cmp.Or(err, task.ErrIdle))
		return
	}
	m.leadingSince = cmp.Or(m.leadingSince, now)
	err := m.lead(ctx, now)
	if errors.Is(err, replica.ErrNotLeader) || ctx.Err() != nil {
		return
	}
	m.stepFailure.Record(ctx, err)
	m.progress.logChanges(a.Document(), now)
	m.progress.warnIfStalled(a.Document(), now)
}

// lead starts a rotation that is due, and advances the current one until a gate waits.
func (m *Manager) lead(ctx context.Context, now time.Time) error {
	if err := cmp.Or(m.clock.redateRotation(ctx, now), m.Rollbacks.expireUndo(ctx, now)); err != nil {
		return err
	}
	for range maxSteps {
		doc := m.config.Authority.Document()
		if doc.Rotating(m.config.Domain) == nil || m.Planner.Policy.RootToFollow() != nil {
			if err := m.auto.startIfDue(ctx, doc, now); err != nil || m.config.Authority.Document() == doc {
				return err
			}
			continue
		}
		if err := m.clock.checkClock(doc.Rotating(m.config.Domain)); err != nil {
			return err
		}
		if err := m.files.followFiles(ctx, now); err != nil {
			return err
		}
		e := m.Planner.Gatherer.CurrentEvidence(doc.Rotating(m.config.Domain), now)
		e.NewLeader = now.Sub(m.leadingSince) < phases.ReturnTime
		moved, err := m.stepper.advance(ctx, e, now)
		if err != nil || !moved {
			return err
		}
		m.progress.logChanges(m.config.Authority.Document(), now)
	}
	return nil
}

// Status returns the state of rotations, with the failure of this replica's last step.
func (m *Manager) Status() planner.Status {
	s := m.Planner.Status()
	if err := m.stepFailure.Err(); err != nil {
		s.Failure = err.Error()
	}
	return s
}

// ReplacementError returns why the configured replacement is not applied, or nil.
func (m *Manager) ReplacementError() error {
	if m.replacer == nil {
		return nil
	}
	return m.replacer.err()
}
