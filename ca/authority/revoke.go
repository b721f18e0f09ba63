package authority

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Revoke writes the actor to the audit log, then stores a revocation and returns it. If an equal one is in effect, it
// returns that. Package revocation finds the matching certificates.
func (a *Manager) Revoke(ctx context.Context, r document.Revocation) (document.Revocation, error) {
	c := a.config
	r.Time = r.Time.UTC()
	if err := r.Check(a.Document().Names(c.Domain), r.Time); err != nil {
		return r, err
	}
	if err := a.checkCutoff(&r); err != nil {
		return r, err
	}
	detail := fmt.Sprintf("revoke %s (reason %s)", r.Predicate.String(), trust.ReasonName(r.Reason))
	if err := c.Log.Announce(ctx, audit.Record{Actor: r.Author(), Detail: detail}); err != nil {
		return r, err
	}
	stored := r
	held := a.holds != nil && a.holds()
	err := a.Change(ctx, func(next *document.Document) (err error) {
		existing := collect.Set(next.Revocations(c.Domain), func(r document.Revocation) string { return r.ID })
		stored, err = next.Revoke(c.Domain, r, a.Clock().Earliest(r.Time))
		switch {
		case err != nil:
		case existing[stored.ID]: // an equal revocation was in effect
			err = replica.ErrUnchanged
		case held:
			stored = next.State(c.Domain).Revocations.HoldNewest()
		}
		return err
	})
	return stored, err
}

// HoldWhile sets the function that reports whether a new revocation is held, which means that it must not turn on the
// proxies' CRLs; see package siblings. Call it before Run.
func (a *Manager) HoldWhile(holds func() bool) { a.holds = holds }

// afterJump is the remedy in errors about a clock that has jumped.
const afterJump = "correct the clock or, if it is right, restart the server"

// checkCutoff refuses a revocation by node or time whose cutoff may be wrongly dated. A revocation cannot be undone,
// and a cutoff in the future revokes every new certificate until then. A jump of the clock may only mean that the host
// was suspended, so it does not block the revocation of one node.
func (a *Manager) checkCutoff(r *document.Revocation) error {
	if r.Serial != "" || r.SPIFFEID != "" {
		return nil
	}
	if err := a.Clock().MaySign(); err != nil {
		return fmt.Errorf("cannot revoke by node or time: %w; use another replica, or revoke by identity", err)
	}
	if d := a.Clock().Doubt(); d.Jumped && r.Node == "" && r.IssuedBefore.After(a.Clock().Earliest(r.Time)) {
		return fmt.Errorf("cannot revoke by a time that may be in the future: %s; %s", d.Why, afterJump)
	}
	return nil
}

// Restore lets an identity get certificates again. Revoked certificates stay revoked. The actor of a scoped admin
// must come from document.ScopedActor.
func (a *Manager) Restore(ctx context.Context, actor string, id trust.ID, now time.Time) error {
	c := a.config
	now = now.UTC()
	if err := a.Clock().MaySign(); err != nil { // certificates issued until now stay revoked
		return fmt.Errorf("cannot restore an identity: %w; use another replica", err)
	}
	if d := a.Clock().Doubt(); d.Jumped {
		return fmt.Errorf("cannot restore an identity: %s; %s", d.Why, afterJump)
	}
	name, scoped := document.ActorName(actor)
	if err := c.Log.Announce(ctx, audit.Record{Actor: name, SPIFFEID: id.String(),
		Detail: "restore " + id.String()}); err != nil {
		return err
	}
	return a.Change(ctx, func(next *document.Document) error {
		if err := document.CheckScopedRestore(next.Revocations(c.Domain), id); scoped && err != nil {
			return err
		}
		return next.Restore(c.Domain, id, now)
	})
}

// ErrMoved means that the document changed after a change to it was computed.
var ErrMoved = errors.New("the authority document was changed concurrently")

// TakeCRL allocates the next CRL number for the content c, and stores it before anything is signed with it. If seen is
// not the newest document, it returns ErrMoved, and Document then returns a newer one.
func (a *Manager) TakeCRL(ctx context.Context, seen *document.Document, c document.CRL) error {
	return a.ChangeQuietly(ctx, func(next *document.Document) error {
		if next.Version != seen.Version+1 {
			return ErrMoved
		}
		next.State(a.config.Domain).NextCRL(c)
		return nil
	})
}

// KeepCRLs stores, by issuer ID, the last CRL of issuers whose key may become unavailable, unless another replica
// already has.
func (a *Manager) KeepCRLs(ctx context.Context, crls map[string][]byte) error {
	if len(crls) == 0 {
		return nil
	}
	return a.ChangeQuietly(ctx, func(next *document.Document) error {
		if !next.State(a.config.Domain).Authorities.KeepCRLs(crls) {
			return replica.ErrUnchanged
		}
		return nil
	})
}
