package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// Config configures a Manager.
type Config struct {
	planner.Config
	Replacement *Replacement // the root rotation that the config asks for; may be nil
	Log         *audit.Log
	Logger      *slog.Logger
	Metrics     prometheus.Registerer // may be nil
}

// Manager runs the rotations of one CA, as its Planner advises.
type Manager struct {
	*planner.Planner
	config Config
	wake   chan struct{}

	// These fields are used only by Run's goroutine.
	logged         logState
	successorRetry retry
	startRetry     retry
	configRetry    retry
	leadingSince   time.Time       // zero while this replica is not the leader
	redated        time.Time       // when redateRotation last succeeded
	audited        map[string]bool // audited events of a step that is not stored yet

	finished *prometheus.CounterVec

	stepFailure   task.Failure
	configFailure task.Failure // of applying Config.Replacement
}

// New returns a manager. From then on, the authority leaves the renewal of locally signed issuers to it.
func New(c Config) *Manager {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	m := &Manager{config: c, wake: make(chan struct{}, 1), audited: map[string]bool{}}
	m.Planner = planner.New(&m.config.Config)
	m.stepFailure = task.Failure{
		Logger: c.Logger, Message: "rotation step failed; retrying", Recovered: "the rotation's steps succeed again",
		Severe: true, EachReason: true,
	}
	m.configFailure = task.Failure{Logger: c.Logger, Message: "cannot apply rotation.replace; retrying", EachReason: true}
	m.finished = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_ca_rotations_ended_total",
		Help: "Root and issuer rotations that finished since the server started, by kind and outcome.",
	}, []string{"kind", "outcome"})
	if c.Metrics != nil {
		c.Metrics.MustRegister(m.finished, collector{m})
	}
	m.logged.init(c.Authority.Document(), c.Domain)
	c.Authority.Renewer.Staged()
	c.Authority.Activator.Vet(m.Planner)
	return m
}

const (
	// tick is the interval between passes without a wake-up, because gates also pass with time.
	tick = time.Second
	// maxSteps bounds the steps of one pass.
	maxSteps = 10
	// firstRetry and maxRetry bound the backoff for creating a successor and for starting a rotation. Each attempt
	// generates keys or writes an audit record.
	firstRetry = 2 * time.Second
	maxRetry   = time.Minute
)

// Run logs the progress of rotations, and advances them while this replica is the leader, until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	loop := task.Loop{Every: tick, Wake: m.wake, Changed: task.Signals{m.config.StatusRecords.Changed}}
	return loop.Run(ctx, task.Do(func() { m.reconcile(ctx, time.Now()) }))
}

// reconcile runs one pass of the rotation loop.
func (m *Manager) reconcile(ctx context.Context, now time.Time) {
	a := m.config.Authority
	m.logChanges(a.Document(), now)
	m.followConfig(ctx, now)
	if !a.IsLeader() {
		m.leadingSince = time.Time{}
		_, err := m.startFromFiles(ctx, now)
		m.stepFailure.Record(ctx, cmp.Or(err, task.ErrIdle))
		return
	}
	m.leadingSince = cmp.Or(m.leadingSince, now)
	err := m.lead(ctx, now)
	if errors.Is(err, replica.ErrNotLeader) || ctx.Err() != nil {
		return
	}
	m.stepFailure.Record(ctx, err)
	m.logChanges(a.Document(), now)
	m.warnIfStalled(a.Document(), now)
}

// lead starts a rotation that is due, and advances the current one until a gate waits.
func (m *Manager) lead(ctx context.Context, now time.Time) error {
	if err := cmp.Or(m.redateRotation(ctx, now), m.expireUndo(ctx, now)); err != nil {
		return err
	}
	for range maxSteps {
		doc := m.config.Authority.Document()
		if doc.Rotating(m.config.Domain) == nil || m.RootToFollow() != nil {
			if err := m.startIfDue(ctx, doc, now); err != nil || m.config.Authority.Document() == doc {
				return err
			}
			continue
		}
		if err := m.checkClock(doc.Rotating(m.config.Domain)); err != nil {
			return err
		}
		if err := m.followFiles(ctx, now); err != nil {
			return err
		}
		e := m.CurrentEvidence(doc.Rotating(m.config.Domain), now)
		e.NewLeader = now.Sub(m.leadingSince) < phases.ReturnTime
		moved, err := m.advance(ctx, e, now)
		if err != nil || !moved {
			return err
		}
		m.logChanges(m.config.Authority.Document(), now)
	}
	return nil
}

// errConcurrentChange means that the document changed after the step was audited.
var errConcurrentChange = errors.New("the authority document changed concurrently")

// advance takes the next step, if there is one. The step is audited before it is stored, and only once, however often
// storing fails. It is computed again from the newest document, and dropped if that gives an event that was not
// audited.
func (m *Manager) advance(ctx context.Context, e phases.Evidence, now time.Time) (moved bool, _ error) {
	a := m.config.Authority
	td := m.config.Domain
	doc := a.Document()
	if doc.Rotating(td) == nil { // an admin or followFiles has just aborted it
		return true, nil
	}
	// A successor is also replaced if it has waited until close to its expiry.
	if id := doc.Rotating(td).ID; a.Successors.Lacking(id, now) {
		if !m.successorRetry.isDue(now) {
			return false, m.successorRetry.last
		}
		return true, m.successorRetry.record(a.Successors.Make(ctx, id), now)
	}
	m.logPassedGates(phases.Gates(doc, td, e, now), doc.Rotating(td), now)
	unaudited := func(act phases.Action) bool { return act.Event != "" && !m.audited[act.Event] }
	next, actions := phases.Next(doc, td, e, now)
	for _, act := range actions {
		if unaudited(act) {
			if err := m.audit(ctx, audit.ServerActor(a.ReplicaName()), act.Event); err != nil {
				return false, fmt.Errorf("writing the rotation step to the audit log: %w", err)
			}
			m.audited[act.Event] = true
		}
	}
	if next == doc {
		return false, nil
	}
	err := a.ChangeAsLeader(ctx, func(n *document.Document) error {
		if r := n.Rotating(td); r != nil && r.ID != doc.Rotating(td).ID {
			return errConcurrentChange
		}
		next, actions := phases.Next(n, td, e, now)
		if next == n || a.Successors.Lacking(n.Rotating(td).ID, now) {
			return replica.ErrUnchanged
		}
		if slices.ContainsFunc(actions, unaudited) {
			return errConcurrentChange
		}
		*n = *next
		return nil
	})
	if errors.Is(err, errConcurrentChange) {
		return true, nil
	}
	if err == nil {
		clear(m.audited)
		for _, act := range actions {
			m.config.Logger.Info(act.Event)
		}
	}
	return a.Document().Version > doc.Version, err
}

// retry is the exponential backoff of a failing operation.
type retry struct {
	next time.Time
	wait time.Duration
	last error
}

func (r *retry) isDue(now time.Time) bool { return !now.Before(r.next) }

func (r *retry) record(err error, now time.Time) error {
	if err == nil {
		*r = retry{}
		return nil
	}
	r.wait = min(max(2*r.wait, firstRetry), maxRetry)
	r.next = now.Add(r.wait)
	r.last = err
	return err
}

func (m *Manager) audit(ctx context.Context, actor, detail string) error {
	return m.config.Log.Announce(ctx, audit.Record{Actor: actor, Detail: detail})
}
