package distribute

import (
	"context"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust/pki"
)

// publishedPoll is how often awaitPublished looks for new CRLs.
const publishedPoll = 50 * time.Millisecond

// anyFound reports whether a certificate was found for any revocation, given their counts.
func anyFound(counts []uint64) bool {
	return slices.ContainsFunc(counts, func(n uint64) bool { return n > 0 })
}

// crlGaps says why revoked certificates are on no CRL that this replica's proxies get, although they were found.
func (a *Admin) crlGaps() []string {
	s := a.manager.State()
	if !anyFound(s.Counts) {
		return nil
	}
	return slices.Concat(s.Off, s.Stale)
}

// numberOf returns the number of the newest CRL, or 0. The CRL of an issuer that cannot sign keeps an older one.
func numberOf(l *revocation.Lists) (number uint64) {
	if l == nil {
		return 0
	}
	all := l.SmallCRLs // the same numbers, and quicker to parse
	if len(all) == 0 {
		all = slices.Concat(l.CRLs, l.PartialCRLs)
	}
	for _, der := range all {
		number = max(number, pki.CRLNumber(pki.ParseCRL(der)))
	}
	return number
}

// published describes the CRLs that were sent to agents. Call it before counting the agents that have them.
func (a *Admin) published() *chanceryv1.PublishedCRLs {
	return &chanceryv1.PublishedCRLs{Number: numberOf(a.sender.currentLists()), Gaps: a.crlGaps()}
}

// awaitPublished waits until this replica has published a CRL number or a later one, and its agents have answered.
func (a *Admin) awaitPublished(ctx context.Context, number uint64, wait time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, min(wait, MaxWait))
	defer cancel()
	var parsed *revocation.Lists
	for have := uint64(0); number > 0; {
		if l := a.sender.currentLists(); l != parsed {
			parsed = l
			have = numberOf(l)
		}
		// A gap may be the CRL of a key that only another replica holds, which that replica is about to store.
		if have >= number && len(a.crlGaps()) == 0 && a.manager.State().Err == nil {
			break
		}
		if !clock.Sleep(ctx, publishedPoll) {
			return
		}
	}
	a.hub.Wait(ctx)
}
