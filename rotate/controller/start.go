package controller

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file starts rotations.

// Start starts a rotation at an admin's request. It can be called on any replica.
func (m *Manager) Start(ctx context.Context, actor string, q planner.Request) error {
	m.config.Authority.Refresh(ctx) // validate against the newest document
	checked, err := m.Check(ctx, q)
	if err != nil {
		return err
	}
	checked.Actor = actor
	return m.start(ctx, m.config.Authority.Change, checked, nil)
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
	apply := func(d *document.Document) error {
		if err := m.CheckClusters(d, q.Root, q.Migrate, now); err != nil {
			return err
		}
		addsRoot := q.Root != nil && d.State(c.Domain).Authorities.Get(document.KindRoot, pki.ID(q.Root)) == nil
		if err := phases.Start(d, c.Domain, q, now); err != nil {
			return err
		}
		if addsRoot {
			c.Authority.Generator.SetSVIDKeyType(d)
		}
		if also == nil {
			return nil
		}
		return also(d)
	}
	if err := m.CheckSupported(planner.Request{Kind: q.Kind, Reason: q.Reason, Migrate: q.Migrate}); err != nil {
		return err
	}
	trial := c.Authority.Document().Clone()
	if err := apply(trial); err != nil {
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
		if err := m.CheckConfig(q.Migrate.Domain); err != nil {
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
	if err := change(ctx, m.keepingKeys(apply)); err != nil {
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

// startIfDue starts a rotation if the plugged-in files, the parent or the policy call for one.
func (m *Manager) startIfDue(ctx context.Context, doc *document.Document, now time.Time) error {
	if asked, err := m.startFromFiles(ctx, now); asked {
		return err
	}
	kind, why := m.DueByPolicy(doc, now)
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

// keepingKeys extends a change, so that it also stores the plugged-in keys that the rotation needs afterwards.
func (m *Manager) keepingKeys(f func(*document.Document) error) func(*document.Document) error {
	return func(next *document.Document) error {
		if err := f(next); err != nil {
			return err
		}
		return m.config.Authority.KeptKeys.Seal(next)
	}
}
