package revocation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/clock"
)

// errNoLog means that the predicate cannot be resolved.
var errNoLog = errors.New(
	"cannot find the matching certificates without an issuance log: set `issuanceLog` in the server's " +
		"config, run `chancery authority init` once, and start the server; certificates issued after that can " +
		"be revoked this way. Revoking a serial or an identity needs no log")

// searcher reads issuance logs. It has no state, so it needs no lock.
type searcher struct {
	config *Config
	limits *crlLimits
}

// search is one pass over an issuance log. It changes nothing.
type search struct {
	all    *Predicates // the revocations that certificates are attributed to
	wanted *Predicates // only the entries that these may match are decoded
	from   int64       // index of the first entry
	since  time.Time   // certificates that had left the CRLs by then are omitted

	ancestors ancestors // whose renewals match; the indexes are those of all
	renewals  bool      // all renewals by certificate are decoded too, even expired ones; see renewalsSince

	skip      func(bundle int64) bool // whether a bundle has nothing to find; may be nil
	positions logPositions            // of the revocations in this log; nil compares only times
	each      func(index int64, c Certificate) error
}

// readsRenewals reports whether the search decodes every renewal by certificate.
func (s *search) readsRenewals() bool { return s.renewals && len(s.ancestors) > 0 }

// sequence makes the entries that are still in the log's journal searchable.
func (w *searcher) sequence() error {
	if w.config.Issuance == nil {
		return nil
	}
	if err := w.config.Issuance.Sequence(); err != nil {
		return fmt.Errorf("finding revoked certificates: %w", err)
	}
	return nil
}

// scan calls each for the matching certificates in this replica's log, from an index on. It compares only times.
func (w *searcher) scan(
	ctx context.Context, p *Predicates, from int64, since time.Time, each func(Certificate) error,
) (int64, error) {
	found := func(_ int64, c Certificate) error { return each(c) }
	return w.searchOwnLog(ctx, search{
		all: p, wanted: p, from: from, since: since, each: found, ancestors: p.ancestors, renewals: true,
	})
}

// searchOwnLog searches this replica's log, if it has one, and returns its size. It skips the bundles (files of 256
// entries) whose certificates have expired, unless they hold a revoked serial or may hold a needed renewal.
func (w *searcher) searchOwnLog(ctx context.Context, s search) (int64, error) {
	log := w.config.Issuance
	if log == nil || len(s.all.All) == 0 {
		return 0, nil
	}
	named := map[int64]bool{}
	for _, at := range s.positions {
		if at.Entry != nil {
			named[*at.Entry/issuelog.TileWidth] = true
		}
	}
	renewed := w.renewalsSince(s.since)
	s.skip = func(bundle int64) bool {
		if s.readsRenewals() && log.MayHaveRenewals(bundle) && !log.Expired(bundle, renewed) {
			return false
		}
		return len(s.wanted.All) == 0 || (!named[bundle] && log.Expired(bundle, s.since.Add(-expiryGrace)))
	}
	return w.searchLog(ctx, log.Dir(), log.PublicKey(), s)
}

// keptDivisor limits the part of a CRL's room that goes to the certificates of issuers that are kept for an undo. Other
// replicas need those entries if this one is absent during an undo, but replacing the root must still make room on full
// CRLs.
const keptDivisor = 10

// keptForUndo reports whether an issuer of a removed root is kept, so that an undo may bring it back.
func keptForUndo(s *document.DomainState, issuer string) bool {
	is := func(a document.Authority) bool { return a.ID == issuer }
	return s.Undo != nil && slices.ContainsFunc(s.Undo.Authorities, is)
}

// searchLog searches the log with this directory and public key, and returns how many entries it has.
func (w *searcher) searchLog(ctx context.Context, dir, key string, s search) (int64, error) {
	r, err := verify.OpenReader(dir, key)
	if err == nil && s.from == 0 {
		s.from, err = r.IndexOf(time.Now().Add(-ca.LeafTTLLimit - time.Hour)) // the hour allows for clock adjustments
	}
	if err != nil {
		return 0, fmt.Errorf("finding revoked certificates: %w", err)
	}
	alive := s.since.Add(-expiryGrace)
	renewed := w.renewalsSince(s.since)
	q := verify.Query{From: s.from, Skip: s.skip, Keep: func(raw []byte) bool {
		return s.wanted.MayMatch(raw, alive) || (s.readsRenewals() && audit.HasRenewal(raw) && !expiredBy(raw, renewed))
	}}
	descendants := ancestors{} // the renewals found in this pass; each is logged after its parent
	doc := w.config.Authority.Document()
	state := doc.Of(w.config.Domain)
	issuers := issuersOf(state, doc.Imported)
	spare := w.limits.maxEntries / keptDivisor
	err = r.Search(ctx, q, func(f verify.Found) error {
		e := f.Entry
		if e.Event != audit.Intent || e.NotAfter == nil {
			return nil
		}
		i := s.all.match(&e.Record, func(r *document.Revocation) bool { return s.positions.covers(r, f.Index, e.Time) })
		if marks := ca.AncestorsOf(&e.Record); !s.all.coversRenewals(i) {
			if ancestor := max(s.ancestors.match(marks), descendants.match(marks)); ancestor >= 0 {
				i = ancestor
				descendants[ca.MarkOf(e.Serial)] = i
			}
		}
		if i < 0 || (s.all.All[i].Serial == "" && !e.NotAfter.After(alive)) {
			return nil
		}
		// Certificates under a removed root need no entry, except some for an undo. An issuer that went missing later
		// does not count as removed: it may have been lost in a restore, and its root is still trusted.
		if s.all.All[i].Serial == "" && issuers.underRemovedRoot(e.Issuer, e.Time) {
			if spare == 0 || !keptForUndo(state, e.Issuer) {
				return nil
			}
			spare--
		}
		return s.each(f.Index, Certificate{
			Serial: e.Serial, SPIFFEID: e.SPIFFEID, Cluster: e.Requester.Cluster, Node: e.Requester.Node,
			Issuer: e.Issuer, NotAfter: e.NotAfter.UTC().Truncate(time.Second), Revocation: i,
			issued: e.Time.UnixNano(),
		})
	})
	if err != nil {
		return 0, fmt.Errorf("finding revoked certificates: %w", err)
	}
	return r.Checkpoint.Size, nil
}

// renewalSpan returns the longest time from a token to the expiry of a certificate that was renewed from it, directly
// or not.
func (w *searcher) renewalSpan(now time.Time) time.Duration {
	last := now.Add(ca.DefaultMaxTTL)
	for _, l := range w.config.Authority.Document().Logs {
		last = clock.Later(clock.Later(last, l.Until), now.Add(time.Duration(l.MaxTTL)*time.Second))
	}
	return last.Sub(now) + max(w.config.RenewalAge, defaultRenewalAge)
}

// renewalsSince returns the earliest expiry of a certificate that can have a valid one among its descendants.
func (w *searcher) renewalsSince(now time.Time) time.Time { return now.Add(-w.renewalSpan(now)) }
