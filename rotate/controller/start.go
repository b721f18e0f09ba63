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

// changer stores a document change, either as the leader or from any replica.
type changer func(ctx context.Context, f func(next *document.Document) error) error

// Starter starts rotations. It is safe for concurrent use.
type Starter struct {
	config  *Config
	planner *planner.Planner
	writer  *auditedWriter
}

// Start starts a rotation at an admin's request. It can be called on any replica.
func (s *Starter) Start(ctx context.Context, actor string, q planner.Request) error {
	s.config.Authority.Refresh(ctx) // validate against the newest document
	checked, err := s.planner.Checker.Check(ctx, q)
	if err != nil {
		return err
	}
	checked.Actor = actor
	return s.start(ctx, s.config.Authority.Change, checked, nil)
}

// start tries the request on a copy of the document, audits it, and then stores it. If also is not nil, it runs as part
// of the same change.
func (s *Starter) start(
	ctx context.Context, change changer, q phases.Request, also func(next *document.Document) error,
) error {
	c := s.config
	now := time.Now()
	if q.ID == "" {
		q.ID = newRotationID()
	}
	apply := func(d *document.Document) error {
		if err := s.planner.Hierarchy.CheckClusters(d, q.Root, q.Migrate, now); err != nil {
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
	asked := planner.Request{Kind: q.Kind, Reason: q.Reason, Migrate: q.Migrate}
	if err := s.planner.Checker.CheckSupported(asked); err != nil {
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
		if err := s.planner.Migrations.CheckConfig(q.Migrate.Domain); err != nil {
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
	if err := s.writer.audit(ctx, q.Actor, detail); err != nil {
		return err
	}
	if err := change(ctx, s.writer.keepingKeys(apply)); err != nil {
		return err
	}
	notify.Wake(s.writer.wake)
	return nil
}

func newRotationID() string {
	var id [8]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}
