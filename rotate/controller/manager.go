package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Manager.
type Config struct {
	Domain        trust.Domain
	Authority     *authority.Manager
	StatusRecords func() []statusrecord.Record // see phases.Evidence
	Changed       func() <-chan struct{}       // closed when StatusRecords changes; called before StatusRecords
	Floor         time.Duration                // see phases.Evidence
	// Propagation is how long roots published in Kubernetes take to reach pods. It raises Floor, unless the old root
	// is stolen or has a deadline.
	Propagation time.Duration
	// MigrationFloor raises Floor in a migration, for the policies and secure naming that must name the new domain first.
	MigrationFloor time.Duration
	// Unpublished: see phases.Evidence. It is called every second. May be nil.
	Unpublished func() []string
	// LoadingCRLs: see phases.Evidence. May be nil.
	LoadingCRLs func() bool
	// Holders: see phases.Evidence. May be nil.
	Holders func() ([]phases.Holder, error)
	// ReissueTime: see phases.Evidence. May be nil.
	ReissueTime func() time.Duration
	LeafTTL     time.Duration // maximum leaf lifetime
	Typical     time.Duration // typical leaf lifetime, for estimates; zero means LeafTTL
	Profile     *ca.Profile   // if it is set, its default lifetime replaces Typical
	// RootMaxAge is the age at which the root is rotated automatically; 0 for never. Only an admin sets it (decision
	// D11).
	RootMaxAge time.Duration
	// Refuses returns an error if this server's config rules out a migration to a trust domain. May be nil.
	Refuses func(trust.Domain) error
	// MigrationBreaks describes the policies and names that cannot follow a migration to a trust domain. May be nil.
	MigrationBreaks func(trust.Domain) []string
	// Former returns the names and policies on this server that still refer to a migration's old trust domain. May be
	// nil.
	Former func(trust.Domain) []Use
	// Siblings are the other CAs under the same roots; may be nil.
	Siblings Siblings
	// Parent is the parent CA; nil without one.
	Parent Parent
	// Follows is set if that parent decides the rotations of the root; see phases.Follow.
	Follows bool
	// FollowRoots is set if every new root of that parent starts a rotation; see RootToFollow.
	FollowRoots bool
	// Replacement is the root rotation that the config asks for; may be nil.
	Replacement *Replacement
	// DerivesNames reports whether SVIDs get derived common names, for plans. Optional.
	DerivesNames func() bool
	// KeyType is that of generated roots, for plans.
	KeyType ca.KeyType
	// Verifiers counts this replica's consumers by program, more recently than its status record. May be nil.
	Verifiers func(time.Time) []statusrecord.VerifierCount
	// UnconfirmedFiles is like Verifiers, for wait.FilesPresent. May be nil.
	UnconfirmedFiles func(time.Time) bool
	// AwaitsPolling is set if no admin has decided on Floor. Programs that poll their files then get their own wait.
	AwaitsPolling bool
	// Webhooks: see phases.Evidence.
	Webhooks bool
	// UndoFor and TokenTTL: see phases.Evidence.
	UndoFor, TokenTTL time.Duration
	// Names lists the names that workloads get; may be nil.
	Names NamesInUse
	// IgnoresCRLs describes consumers that cannot enforce CRLs, for plans; may be nil.
	IgnoresCRLs func() []string
	Log         *audit.Log
	Logger      *slog.Logger
	Metrics     prometheus.Registerer // may be nil
}

// NamesInUse calls a function with the DNS names and the common name of each registration or pod that has any.
type NamesInUse func(func(holder string, dns []string, commonName string))

// Manager runs the rotations of one CA.
type Manager struct {
	config Config
	wake   chan struct{}

	// These fields are used only by Run's goroutine.
	logged         logState
	successorRetry retry
	startRetry     retry
	configRetry    retry
	redated        time.Time       // when redateRotation last succeeded
	audited        map[string]bool // audited events of a step that is not stored yet

	finished *prometheus.CounterVec
	names    nameCheck

	mu          sync.Mutex // guards the fields below
	lastError   string     // why the last pass failed; empty if it did not
	configError error      // why Config.Replacement could not be applied
}

// New returns a manager. From then on, the authority leaves the renewal of locally signed issuers to it.
func New(c Config) *Manager {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	m := &Manager{config: c, wake: make(chan struct{}, 1), audited: map[string]bool{}}
	m.finished = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_ca_rotations_ended_total",
		Help: "Root and issuer rotations that finished since the server started, by kind and outcome.",
	}, []string{"kind", "outcome"})
	if c.Metrics != nil {
		c.Metrics.MustRegister(m.finished, collector{m})
	}
	m.logged.init(c.Authority.Document(), c.Domain)
	c.Authority.Staged()
	c.Authority.Vet(m)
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
	ticker := time.Tick(tick)
	for {
		changed := m.config.Changed()
		m.reconcile(ctx, time.Now())
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		case <-m.wake:
		case <-changed:
		}
	}
}

// reconcile runs one pass of the rotation loop.
func (m *Manager) reconcile(ctx context.Context, now time.Time) {
	a := m.config.Authority
	m.logChanges(a.Document(), now)
	m.followConfig(ctx, now)
	if !a.IsLeader() {
		_, err := m.startFromFiles(ctx, now)
		m.setLastError(err)
		return
	}
	err := m.lead(ctx, now)
	if errors.Is(err, replica.ErrNotLeader) || ctx.Err() != nil {
		return
	}
	m.setLastError(err)
	m.logChanges(a.Document(), now)
	m.warnIfStalled(a.Document(), now)
}

func (m *Manager) setLastError(err error) {
	message := ""
	if err != nil {
		message = err.Error()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if message != "" && message != m.lastError {
		m.config.Logger.Error("rotation step failed; retrying", "reason", message)
	}
	m.lastError = message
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
		moved, err := m.advance(ctx, m.currentEvidence(doc.Rotating(m.config.Domain), now), now)
		if err != nil || !moved {
			return err
		}
		m.logChanges(m.config.Authority.Document(), now)
	}
	return nil
}

// evidence returns the current evidence without Files, which the caller adds.
func (m *Manager) evidence() phases.Evidence {
	e := phases.Evidence{
		StatusRecords: m.config.StatusRecords(), Floor: m.floor(document.ReasonRequested).length, LeafTTL: m.config.LeafTTL,
		Webhooks: m.config.Webhooks, Holders: m.config.Holders, CannotSign: m.config.Authority.InUse() == nil,
		Breaks: m.breaks, UndoFor: m.config.UndoFor, TokenTTL: m.config.TokenTTL, Polling: m.pollingTime(),
	}
	if p := m.config.Parent; p != nil && p.Err() != nil {
		e.ParentError = fmt.Sprint(p.Err())
	}
	if r := m.config.Authority.Document().Rotating(m.config.Domain); r != nil {
		e.Floor = m.floorOf(requestOf(r)).length
		if !r.Deadline.IsZero() { // also for a cluster that the others already reject
			e.Floor = m.config.Floor
		}
		e.LoadingCRLs = m.config.LoadingCRLs != nil && m.config.LoadingCRLs()
		if !r.Deadline.IsZero() && m.config.ReissueTime != nil {
			e.ReissueTime = m.config.ReissueTime()
		}
	}
	if m.config.Siblings != nil {
		e.Siblings = m.config.Siblings.Gate
	}
	if m.config.Unpublished != nil {
		e.Unpublished = m.config.Unpublished()
	}
	return e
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
	if id := doc.Rotating(td).ID; a.LacksSuccessor(id, now) {
		if !m.successorRetry.isDue(now) {
			return false, m.successorRetry.last
		}
		return true, m.successorRetry.record(a.MakeSuccessors(ctx, id), now)
	}
	m.logPassedGates(phases.Gates(doc, td, e, now), doc.Rotating(td), now)
	next, actions := phases.Next(doc, td, e, now)
	for _, act := range actions {
		if act.Event != "" && !m.audited[act.Event] {
			if err := m.audit(ctx, "server "+a.ReplicaName(), act.Event); err != nil {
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
		if next == n || a.LacksSuccessor(n.Rotating(td).ID, now) {
			return replica.ErrUnchanged
		}
		for _, act := range actions {
			if act.Event != "" && !m.audited[act.Event] {
				return errConcurrentChange
			}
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
