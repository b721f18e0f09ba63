package revocation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// gather is how long to wait for other replicas to search their logs, so that a revocation needs only one CRL
	// number.
	gather = 2 * time.Second
	// liveWindow is how recently a replica must have been seen to be waited for.
	liveWindow = 5 * statusrecord.HeartbeatInterval / 2
	// maxAttempts limits the attempts to allocate a number while other replicas change the document.
	maxAttempts = 10
	// maxSkew is the tolerated clock skew between replicas. Within it, the times of CRL numbers never decrease.
	maxSkew = 10 * time.Minute
	// correctEvery limits how often a number is allocated to replace one that is dated more than maxSkew ahead.
	correctEvery = time.Minute
)

// numbering makes this replica sign the same CRLs as the others, and decides when it allocates the next CRL number.
//
// Each replica searches its own log for revoked certificates, shares them in its status record, and signs identical
// CRLs on its own.
//
// The document defines each CRL number by a time and a hash of the entries (document.CRL). A replica whose entries
// match signs that number, also after a restart, without a write. One whose entries differ writes its status record,
// reads all others, and then allocates the next number by compare-and-swap. Any replica that sees a number can
// therefore read everything that its allocator knew, so replicas never take numbers from each other in a loop.
//
// Without the store no number can be allocated. The last CRLs stay in effect, with at least half of their lifetime
// left.
type numbering struct {
	config    *Config
	limits    *crlLimits
	collector *collector
	loaded    *loadedDocument
	peers     *peerRecords

	listing   *listing      // what our CRLs list; nil before the first
	started   time.Time     // when the Manager was created
	gather    time.Duration // the constant gather, which tests shorten
	differs   time.Time     // since when the CRLs are out of date; zero if they are current
	waiting   bool          // for other replicas to search their logs
	corrected time.Time     // when this replica last replaced a number that is dated in the future
	cutShort  uint64        // a CRL number that must be replaced; see recordRecertified
}

// sync sets the listing to the document's latest CRL number, and first allocates a new one if the content is out
// of date. After an error the previous listing stays in effect.
func (n *numbering) sync(ctx context.Context, now time.Time, lifetime time.Duration) error {
	n.waiting = false
	for range maxAttempts {
		doc := n.config.Authority.Document()
		n.collector.loadDocument(doc)
		if err := n.collector.resolve(ctx); err != nil {
			return err
		}
		n.collector.publishStatus(doc)
		n.collector.loadStatus()
		last := n.config.stateOf(doc).LastCRL()
		ahead := n.isAhead(last, now)
		if ahead && now.Sub(n.corrected) < correctEvery {
			return fmt.Errorf(
				"CRL number %d is dated %s: the clock of the replica that allocated it is ahead, or this replica's is "+
					"behind. The previous CRLs stay in effect", last.Number,
				last.Time.Format(time.RFC3339))
		}
		// current reports whether the latest number can stay, and adopts it if this replica can reproduce its content.
		current := func() bool {
			return !ahead && n.adopt(doc, last) && !due(last, now, lifetime) && !n.listing.refillable(now) &&
				!n.listing.misdates(now) && last.Number != n.cutShort
		}
		if current() {
			return nil
		}
		if err := n.prepareAllocation(ctx, doc, last, now); err != nil || n.waiting {
			return err
		}
		if current() { // with the status records just read
			return nil
		}
		next := document.CRL{Time: now.UTC().Truncate(time.Second)}
		if !ahead && last.Time.After(next.Time) && last.Time.Before(next.Time.Add(maxSkew)) {
			next.Time = last.Time
		}
		next.Until = next.Time.Add(lifetime)
		next.Content = n.listingOf(doc, next).sum
		if err := n.config.Authority.CRLs.TakeNumber(ctx, doc, next); errors.Is(err, authority.ErrMoved) {
			continue
		} else if err != nil {
			return fmt.Errorf("allocating a CRL number: %w", err)
		}
		if ahead {
			n.corrected = now
			n.config.Logger.Error("the last CRL number was allocated with a clock that is ahead; allocated a new one",
				"number", last.Number, "time", last.Time)
		}
	}
	return errors.New("allocating a CRL number: the authority document keeps changing")
}

// isAhead reports whether a CRL number's date is too far in the future to keep. That is more than maxSkew ahead. If a
// revocation is dated in the future too, any future date is too far, because no CRL may have an entry with a future
// date.
func (n *numbering) isAhead(last document.CRL, now time.Time) bool {
	inFuture := func(r document.Revocation) bool { return clock.Future(r.Time, now) }
	unsignable := clock.Future(last.Time, now) && slices.ContainsFunc(n.loaded.predicates.All, inFuture)
	return last.Content != "" && (unsignable || last.Time.After(now.Add(maxSkew)))
}

// adopt adopts the latest CRL number if this replica can reproduce its content, and reports whether it did.
func (n *numbering) adopt(doc *document.Document, last document.CRL) bool {
	if last.Content == "" {
		return false
	}
	l := n.listing
	outdated := l == nil || n.collector.all == nil || l.union != n.collector.unions
	if outdated || l.Number != last.Number || l.sum != last.Content {
		l = n.listingOf(doc, last)
	}
	if l.sum != last.Content {
		return false
	}
	if n.listing == nil || n.listing.Number != last.Number || n.listing.sum != l.sum {
		n.collector.prune(last.Time)
	}
	n.listing = l
	n.differs = time.Time{}
	return true
}

// listingOf computes the entries of the CRLs that c describes, from what the replicas have found.
func (n *numbering) listingOf(doc *document.Document, c document.CRL) *listing {
	l := newListing(c, n.collector.union(doc), n.loaded, *n.limits)
	l.union = n.collector.unions
	return l
}

// due reports whether unchanged CRLs must be signed again: at half of their lifetime, or if it is too short for the
// current leaf lifetimes.
func due(last document.CRL, now time.Time, lifetime time.Duration) bool {
	validity := last.Until.Sub(last.Time)
	return !now.Before(last.Time.Add(validity/2)) || validity < lifetime
}

// prepareAllocation runs before a CRL number is allocated. It gives other replicas time to report, writes this
// replica's status record, and reads theirs. It sets waiting if it is too early.
func (n *numbering) prepareAllocation(
	ctx context.Context, doc *document.Document, last document.CRL, now time.Time,
) error {
	b := n.config.StatusRecords
	if b == nil {
		return nil
	}
	if n.differs.IsZero() {
		n.differs = now
	}
	if now.Sub(n.differs) < n.gather && n.peers.gathering(doc, now) {
		n.waiting = true
		return nil
	}
	if err := b.Write(ctx); err != nil {
		return fmt.Errorf("sharing revoked certificates with other replicas: %w", err)
	}
	if err := b.Read(ctx); err != nil {
		return fmt.Errorf("reading the revoked certificates of other replicas: %w", err)
	}
	n.collector.loadStatus()
	if n.listing != nil || last.Content == "" {
		return nil
	}
	for _, l := range n.peers.others(doc) { // after a start, a new number would drop the entries of unread records
		until := n.started.Add(recordWait(doc, l))
		awaited := l.Key != "" && n.peers.statusOf(l) == nil && now.Before(until)
		if awaited && n.listingOf(doc, last).sum != last.Content {
			return fmt.Errorf(
				"CRL number %d lists certificates known only to replica %s, which has no status record; waiting for "+
					"it until %s", last.Number, nameOf(l), text.Time(until))
		}
	}
	return nil
}

// recordWait returns how long a server that has just started waits for a replica's missing status record. The record of
// a dead replica returns only if another server restores it, which a running server does at its next read.
func recordWait(doc *document.Document, l *document.LogState) time.Duration {
	switch {
	case l.DeclaredDead == nil:
		return missingCRLTimeout
	case len(doc.Live()) > 1:
		return statusrecord.HeartbeatInterval / 2
	}
	return 0
}

// recordRecertified asks for a new CRL number if an issuer's key has got a certificate with a later expiry, while its
// current CRL was cut short at the expiry of the old certificate. Verifiers would otherwise reject the issuer's leaves
// once that CRL expires.
func (n *numbering) recordRecertified(signers []authority.CRLSigner, last map[string]signed) {
	for i := range signers {
		s := &signers[i]
		have, ok := last[keyOf(s)]
		if ok && s.Issuer != nil && n.listing != nil && have.number == n.listing.Number && have.final &&
			have.nextUpdate.Before(n.listing.request(s.Issuer).NextUpdate) {
			n.cutShort = have.number
		}
	}
}
