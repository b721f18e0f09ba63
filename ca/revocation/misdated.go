package revocation

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

const (
	// maxMisdated limits the revocations by serial that one command adds.
	maxMisdated = 100
	// misdatedWithin is how far back the log is searched for them.
	misdatedWithin = time.Hour
)

// misdatedRevoker revokes by serial the certificates that a cutoff would miss because of their dates.
//
// A cutoff at the present time is meant to cover everything issued so far. It misses the certificates that the log
// dates in the future, because the clock is behind, or was ahead. positions.go finds those by their order. A revocation
// by serial keeps them revoked where only the times are known.
type misdatedRevoker struct {
	config   *Config
	searcher *searcher
}

// cutsOffNow reports whether a revocation is by node or time, and covers all that was issued until it was made.
func cutsOffNow(r document.Revocation) bool {
	byTime := r.Serial == "" && r.SPIFFEID == ""
	return byTime && (r.IssuedBefore == nil || !clock.Future(r.Time, *r.IssuedBefore))
}

// backdate keeps the cutoff of a node's revocation out of the future, after the clock has jumped forward. Suppose that
// the clock shows 15:00, and the true time may be as early as 14:00. backdate then revokes by serial the node's
// certificates that are dated after 14:00, and moves the cutoff to 14:00 if that succeeds. It returns those
// certificates. It does nothing if other replicas have logs, which it could not search.
func (v *misdatedRevoker) backdate(ctx context.Context, r *document.Revocation) []Certificate {
	monitor := v.config.Authority.Clock()
	mayBeAhead := monitor.Doubt().Jumped && monitor.MaySign() == nil
	if !mayBeAhead || r.Node == "" || !cutsOffNow(*r) || len(unseenLogs(v.config)) > 0 || v.searcher.sequence() != nil {
		return nil
	}
	earliest := monitor.Earliest(r.Time).UTC()
	revoked, err := v.revoke(ctx, *r, earliest)
	if err != nil {
		return nil
	}
	r.IssuedBefore = new(earliest.Add(time.Nanosecond))
	return revoked
}

// revoke revokes by serial the certificates in this replica's log that are dated after now, and that r would
// select if it had no cutoff.
func (v *misdatedRevoker) revoke(
	ctx context.Context, r document.Revocation, now time.Time,
) (revoked []Certificate, _ error) {
	log := v.config.Issuance
	if log == nil {
		return nil, nil
	}
	reader, err := verify.OpenReader(log.Dir(), log.PublicKey())
	if err != nil {
		return nil, err
	}
	from, err := reader.IndexOf(now.Add(-misdatedWithin))
	if err != nil {
		return nil, err
	}
	r.IssuedBefore = new(r.Time.Add(100 * ca.LeafTTLLimit)) // in effect, no cutoff
	p := NewPredicates(v.config.Authority.Document().Names(v.config.Domain), []document.Revocation{r})
	var misdated []Certificate
	_, err = v.searcher.scan(ctx, p, from, now, func(c Certificate) error {
		if c.issued <= now.UnixNano() {
			return nil
		}
		if misdated = append(misdated, c); len(misdated) > maxMisdated {
			return fmt.Errorf("over %d were issued later than this server's clock shows; correct the clock, and "+
				"repeat the command", maxMisdated)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, c := range misdated {
		if _, err := v.config.Authority.Revoker.Revoke(ctx, document.Revocation{
			Predicate: document.Predicate{Serial: c.Serial}, Time: time.Now(), Actor: r.Actor, Reason: r.Reason,
			Until: &c.NotAfter,
		}); err != nil {
			return revoked, err
		}
		revoked = append(revoked, c)
	}
	return revoked, nil
}

// beforeRestore runs before an identity is restored. The restoration is a cutoff too, so the identity's
// certificates with a future date are first revoked by serial.
func (v *misdatedRevoker) beforeRestore(ctx context.Context, actor string, id trust.ID) error {
	_ = v.searcher.sequence() // the log reports its own failure
	for _, r := range v.config.Authority.Document().Revocations(v.config.Domain) {
		if !r.Names(id) || r.Restored != nil {
			continue
		}
		r.Actor, _ = document.ActorName(actor) // only the revocation of an identity has the mark of a scope
		if _, err := v.revoke(ctx, r, time.Now()); err != nil {
			return fmt.Errorf("keeping the certificates of %s revoked: %w", id, err)
		}
	}
	return nil
}
