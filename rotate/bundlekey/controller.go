package bundlekey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/endorsement"
)

const (
	// stepTimeout limits one pass, which may call the store and the key store.
	stepTimeout = 30 * time.Second
	// retryTime spaces failed activations, each of which is audited.
	retryTime = 30 * time.Second
)

// Agents gives access to the agents that are connected to this replica.
type Agents interface {
	// RecoveryKeys returns, by pin, the identities of the agents that follow a recovery key other than the given ones.
	RecoveryKeys(except []string) map[string][]string
}

// Env holds the parts of a server that a Controller needs.
type Env struct {
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	Consumers     *evidence.Ledger
	Sealer        *keys.Sealer
	Keys          keys.Store // nil if no key store is configured
	InStore       bool       // new bundle keys are created in Keys
	Joins         bool       // this CA authenticates at a parent with its bundle key
	Agents        Agents
	Log           *audit.Log
	RecordRead    access.RecordReadFunc
	Logger        *slog.Logger
}

// Controller is one replica's part of a rotation.
type Controller struct {
	env Env

	// Only Run uses these.
	checked    string    // the pin of the next key, once it has signed here
	retry      time.Time // no activation is tried before this time
	activation task.Failure
}

// New returns a controller.
func New(env Env) *Controller {
	return &Controller{env: env, activation: task.Failure{
		Logger: env.Logger, Message: "cannot activate the next bundle key; retrying", Severe: true, Report: true,
	}}
}

func (c *Controller) state() *document.DomainState {
	return c.env.Authority.Document().Of(c.env.Authority.Domain())
}

// Run takes part in rotations until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	return task.Loop{Changed: task.Signals{c.env.Authority.NextDocument}}.RunTimed(ctx, c.step)
}

// step runs one pass, and returns the time until the next.
func (c *Controller) step(ctx context.Context) (time.Duration, error) {
	timed, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	next := c.state().NextBundleKey
	now := time.Now()
	if next == nil {
		c.env.Consumers.SetNextBundleKey("")
		c.activation.Record(ctx, task.ErrIdle)
		return task.Never, nil
	}
	c.env.Consumers.SetNextBundleKey(c.readiness(timed, next).String())
	if !c.env.Authority.IsLeader() || now.Before(c.retry) || len(c.waiting()) > 0 {
		return time.Second, nil
	}
	err := c.activate(timed, next)
	if errors.Is(err, replica.ErrNotLeader) {
		err = task.ErrIdle
	} else if err != nil {
		c.retry = now.Add(retryTime)
	}
	c.activation.Record(ctx, err)
	return time.Second, nil
}

// readiness says whether a replica can sign with the next key, which pin identifies. keyError is empty if it can. It is
// stored in statusrecord.Evidence.NextBundleKey as two lines: the pin, then the error.
type readiness struct{ pin, keyError string }

func (r readiness) String() string {
	return text.Shorten(r.pin+"\n"+strings.ReplaceAll(r.keyError, "\n", " "), statusrecord.MaxWhy-len("..."))
}

// parseReadiness ignores any lines after the second.
func parseReadiness(s string) (r readiness) {
	r.pin, s, _ = strings.Cut(s, "\n")
	r.keyError, _, _ = strings.Cut(s, "\n")
	return r
}

// readiness tests whether this replica can sign with the next key. A success is remembered.
func (c *Controller) readiness(ctx context.Context, next *document.NextBundleKey) readiness {
	r := readiness{pin: next.Pin()}
	if c.checked != r.pin {
		key, err := next.Open(ctx, c.env.Authority.Domain(), c.env.Sealer, c.env.Keys)
		if err == nil {
			err = keys.Check(key)
		}
		if err != nil {
			r.keyError = err.Error()
			return r
		}
		c.checked = r.pin
	}
	return r
}

// waiting returns a line for each live replica that has not confirmed that it can sign with the next key.
func (c *Controller) waiting() (lines []string) {
	next := c.state().NextBundleKey
	if next == nil {
		return nil
	}
	records := c.env.StatusRecords.All()
	for _, l := range c.env.Authority.Document().Live() {
		record := collect.Find(records, func(n statusrecord.Record) bool { return n.Replica == l.Replica })
		switch r := parseReadiness(record.Evidence.NextBundleKey); {
		case r.pin != next.Pin():
			lines = append(lines, fmt.Sprintf("replica %s has not confirmed the new key", l.Replica))
		case r.keyError != "":
			lines = append(lines, fmt.Sprintf("replica %s cannot sign with the new key: %s", l.Replica, r.keyError))
		}
	}
	return lines
}

// activate makes the next key the bundle key. The old key is deleted, unless it is also the credential for a parent.
func (c *Controller) activate(ctx context.Context, next *document.NextBundleKey) error {
	e := c.env
	before := c.state()
	td := e.Authority.Domain()
	old, errOld := before.BundleKey.Open(ctx, td, e.Sealer, e.Keys)
	key, errNew := next.Open(ctx, td, e.Sealer, e.Keys)
	if err := cmp.Or(errOld, errNew); err != nil {
		return err
	}
	last := before.History().Last()
	s := endorsement.Statement{Kind: endorsement.Succeed, Key: next.Public, Recovery: last.Recovery, Serial: last.Serial}
	if err := errors.Join(s.Approve(old), s.Sign(key)); err != nil {
		return err
	}
	detail := fmt.Sprintf("bundle key %s succeeds %s", next.Pin(), before.BundleKey.Pin())
	if err := e.Log.Append(audit.Record{Event: audit.Admin, Actor: "server", Detail: detail}); err != nil {
		return err
	}
	return e.Authority.ChangeAsLeader(ctx, func(d *document.Document) error {
		state := d.State(td)
		// The statement is stale if the rotation was aborted, or the history has grown, since it was signed.
		if state.NextBundleKey == nil || state.NextBundleKey.Pin() != next.Pin() ||
			!slices.Equal(state.KeyHistory, before.KeyHistory) {
			return replica.ErrUnchanged
		}
		if e.Joins {
			state.Credential = state.CurrentCredential()
		}
		state.BundleKey = &state.NextBundleKey.BundleKey
		state.NextBundleKey = nil
		state.AddStatement(s)
		return nil
	})
}

// Problems reports a rotation that has waited for long, and agents that follow another recovery key.
func (c *Controller) Problems() []health.Finding {
	return append(c.rotationProblems(), c.recoveryKeyProblems()...)
}

func (c *Controller) rotationProblems() []health.Finding {
	next := c.state().NextBundleKey
	now := time.Now()
	if next == nil || now.Sub(next.Created) < health.Grace("bundle-key.waiting") {
		return nil
	}
	why := cmp.Or(strings.Join(c.waiting(), "; "), "the leader has not activated it, and logs why")
	return []health.Finding{health.Found("bundle-key.waiting", health.Warning, "bundle key "+next.Pin(),
		"has waited since %s: %s", text.Time(next.Created), why)}
}
