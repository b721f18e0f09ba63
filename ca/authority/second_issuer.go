package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// Both trust domains of a migration may sign for longer than an issuer's lifetime. The second issuer is therefore
// renewed like the active one: under the same root, at half of its lifetime, in two steps.

// SecondConfig configures ReconcileSecond.
type SecondConfig struct {
	Domain trust.Domain
	Sealer *keys.Sealer
	TTL    time.Duration // of issuers
	Held   *Issuers
	Lead   func(context.Context, func(next *document.Document) error) error
	// Ready reports whether a prepared issuer may be activated: its CRL is distributed, or time has run out.
	Ready func(next *document.Authority, using *x509.Certificate) (bool, error)
	Drop  func(context.Context, ...document.Key) // deletes keys that no document names
}

// ReconcileSecond prepares or activates the successor of a migration's second issuer when it is due. Only the leader
// calls it.
func ReconcileSecond(ctx context.Context, c SecondConfig, doc *document.Document, now time.Time) error {
	state := doc.State(c.Domain)
	x := state.Second()
	next := state.NextSecond()
	if x == nil {
		return nil
	}
	using, err := x.X509()
	if err != nil {
		return err
	}
	if next != nil && outsideValidity(next, now) {
		return c.Lead(ctx, func(d *document.Document) error {
			s := d.State(c.Domain)
			if s.NextSecond() == nil || s.NextSecond().ID != next.ID {
				return replica.ErrUnchanged
			}
			s.DropIssuer(next.ID)
			return nil
		})
	}
	if next == nil && state.ExternalSuccessor() { // the files, a parent CA or an admin supplies it
		return nil
	}
	if next == nil {
		begin, lifetime, err := x.Lifetime()
		if err != nil || (now.Sub(begin) <= lifetime/2 && !x.Postdated(now)) {
			return err
		}
		return c.prepare(ctx, doc, x.ID)
	}
	if !outsideValidity(x, now) {
		if ready, err := c.Ready(next, using); err != nil || !ready {
			return err
		}
	}
	return c.Lead(ctx, func(d *document.Document) error {
		s := d.State(c.Domain)
		if s.Second() == nil || s.Second().ID != x.ID || s.NextSecond() == nil || s.NextSecond().ID != next.ID {
			return replica.ErrUnchanged // another replica was faster, or the phase is over
		}
		up, err := d.PromoteSecond(c.Domain, now)
		if err != nil {
			return err
		}
		return c.Held.Try(ctx, d, up)
	})
}

// prepare creates the successor of the second issuer.
func (c *SecondConfig) prepare(ctx context.Context, doc *document.Document, using string) error {
	r := doc.State(c.Domain).Rotation
	ttl := cmp.Or(c.TTL, ca.DefaultIssuerTTL)
	cert, key, err := c.Held.NewIssuer(ctx, doc, r.ToRoot, ttl)
	if err != nil {
		return fmt.Errorf("creating the next issuer under root %s: %w", r.ToRoot, err)
	}
	tried := false
	err = c.Lead(ctx, func(d *document.Document) error {
		s := d.State(c.Domain)
		if s.Second() == nil || s.Second().ID != using || s.NextSecond() != nil {
			return replica.ErrUnchanged
		}
		if err := d.PrepareSecond(c.Domain, key, c.Sealer, cert); err != nil {
			return err
		}
		tried = true
		return c.Held.Try(ctx, d, s.NextSecond())
	})
	if !tried {
		c.Drop(ctx, key)
	}
	return err
}
