package rotate

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/random"
)

// This file schedules the early renewal of an SVID that the CRLs do not cover, because they include no current CRL of
// its issuer. The new SVID comes from the active issuer, which normally has one.

// Timing of the renewal of an SVID that the CRLs do not cover. Until it is replaced, its workload may get no CRLs.
const (
	// coverDelay lets the CRL of a new issuer arrive, because an SVID can overtake it.
	coverDelay = time.Second
	// coverSpread is the window for the renewal. A restore that loses an issuer affects a whole fleet at once.
	coverSpread = 4 * time.Second
	// The window grows by coverGrowth after each renewal that has not helped, as when all CRLs have expired.
	coverGrowth, maxCoverSpread = 8, 24 * time.Hour
)

// coverRenewal is the early renewal of an SVID that the CRLs do not cover. It is zero while they do.
type coverRenewal struct {
	leaf   *x509.Certificate // the SVID that is not covered
	spread time.Duration     // the renewal is at a random time within this window
	at     time.Time         // zero once the renewal has begun
}

// scheduleCover schedules one renewal of each SVID that is not covered, and cancels it once the SVID is. The caller
// holds mu.
func (k *Rotator) scheduleCover(leaf *x509.Certificate, covered bool) {
	switch {
	case covered:
		k.cover = coverRenewal{}
	case k.cover.leaf != leaf:
		spread := min(max(coverSpread, coverGrowth*k.cover.spread), maxCoverSpread)
		k.cover = coverRenewal{leaf, spread, time.Now().Add(coverDelay + random.N(spread))}
		notify.Wake(k.uncovered)
	}
}

// untilCover returns the time until the scheduled renewal, if there is one.
func (k *Rotator) untilCover() (_ time.Duration, scheduled bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Until(k.cover.at), !k.cover.at.IsZero()
}

// beginCover clears the scheduled renewal, because Run is about to renew anyway. If that attempt fails, the usual
// backoff applies.
func (k *Rotator) beginCover() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cover.at = time.Time{}
}
