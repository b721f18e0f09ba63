package authority

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Revoker stores revocations in the document, and restores identities.
type Revoker struct {
	domain  trust.Domain
	replica *replica.Replica
	log     *audit.Log

	holds func() bool // whether new revocations are held; see HoldWhile; may be nil
}

// Revoke writes the actor to the audit log, then stores a revocation and returns it. If an equal one is in effect, it
// returns that. Package revocation finds the matching certificates.
func (v *Revoker) Revoke(ctx context.Context, r document.Revocation) (document.Revocation, error) {
	r.Time = r.Time.UTC()
	if err := r.Check(v.replica.Document().Names(v.domain), r.Time); err != nil {
		return r, err
	}
	if err := v.checkCutoff(&r); err != nil {
		return r, err
	}
	detail := fmt.Sprintf("revoke %s (reason %s)", r.Predicate.String(), trust.ReasonName(r.Reason))
	if err := v.log.Announce(ctx, audit.Record{Actor: r.Author(), Detail: detail}); err != nil {
		return r, err
	}
	stored := r
	held := v.holds != nil && v.holds()
	err := v.replica.Change(ctx, func(next *document.Document) (err error) {
		existing := collect.Set(next.Revocations(v.domain), func(r document.Revocation) string { return r.ID })
		stored, err = next.Revoke(v.domain, r, v.replica.Clock().Earliest(r.Time))
		switch {
		case err != nil:
		case existing[stored.ID]: // an equal revocation was in effect
			err = replica.ErrUnchanged
		case held:
			stored = next.State(v.domain).Revocations.HoldNewest()
		}
		return err
	})
	return stored, err
}

// HoldWhile sets the function that reports whether a new revocation is held, which means that it must not turn on the
// proxies' CRLs; see package siblings. Call it before Run.
func (v *Revoker) HoldWhile(holds func() bool) { v.holds = holds }

// afterJump is the remedy in errors about a clock that has jumped.
const afterJump = "correct the clock or, if it is right, restart the server"

// checkCutoff refuses a revocation by node or time whose cutoff may be wrongly dated. A revocation cannot be undone,
// and a cutoff in the future revokes every new certificate until then. A jump of the clock may only mean that the host
// was suspended, so it does not block the revocation of one node.
func (v *Revoker) checkCutoff(r *document.Revocation) error {
	if r.Serial != "" || r.SPIFFEID != "" {
		return nil
	}
	if err := v.replica.Clock().MaySign(); err != nil {
		return fmt.Errorf("cannot revoke by node or time: %w; use another replica, or revoke by identity", err)
	}
	d := v.replica.Clock().Doubt()
	if d.Jumped && r.Node == "" && r.IssuedBefore.After(v.replica.Clock().Earliest(r.Time)) {
		return fmt.Errorf("cannot revoke by a time that may be in the future: %s; %s", d.Why, afterJump)
	}
	return nil
}

// Restore lets an identity get certificates again. Revoked certificates stay revoked. The actor of a scoped admin
// must come from document.ScopedActor.
func (v *Revoker) Restore(ctx context.Context, actor string, id trust.ID, now time.Time) error {
	now = now.UTC()
	if err := v.replica.Clock().MaySign(); err != nil { // certificates issued until now stay revoked
		return fmt.Errorf("cannot restore an identity: %w; use another replica", err)
	}
	if d := v.replica.Clock().Doubt(); d.Jumped {
		return fmt.Errorf("cannot restore an identity: %s; %s", d.Why, afterJump)
	}
	name, scoped := document.ActorName(actor)
	if err := v.log.Announce(ctx, audit.Record{Actor: name, SPIFFEID: id.String(),
		Detail: "restore " + id.String()}); err != nil {
		return err
	}
	return v.replica.Change(ctx, func(next *document.Document) error {
		if err := document.CheckScopedRestore(next.Revocations(v.domain), id); scoped && err != nil {
			return err
		}
		return next.Restore(v.domain, id, now)
	})
}
