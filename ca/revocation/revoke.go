package revocation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// Result describes the effect of a revocation.
type Result struct {
	Certificates []Certificate // at most 1,000
	Count        uint64
	Revocation   string   // its ID; empty after a dry run
	Delayed      error    // a failure after it was stored, which is retried
	Unseen       []string // what was not searched, and the certificates of a dry run that no CRL could list
}

const (
	// maxListed bounds what a Result lists.
	maxListed = 1000
	// searchWait is how long a caller waits for the search of the log, which grows with the number of certificates.
	searchWait = 45 * time.Second
)

var errSearching = errors.New(
	"the search of the issuance log has not finished; `chancery revoke list` shows when it has")

// Revoke stores and applies a revocation, however many certificates it matches. With dryRun it only reports them.
func (m *Manager) Revoke(ctx context.Context, r document.Revocation, dryRun bool) (*Result, error) {
	if err := r.Check(m.config.Authority.Document().Names(m.config.Domain), r.Time); err != nil {
		return nil, err
	}
	needsLog := r.Serial == "" && (r.SPIFFEID == "" || dryRun)
	if needsLog && m.config.Issuance == nil {
		return nil, errNoLog
	}
	if dryRun {
		return m.previewer.dryRun(ctx, r)
	}
	result := new(Result)
	switch {
	case r.Serial != "":
		expiry, err := m.previewer.preview(ctx, r, result)
		if err != nil {
			return nil, err
		}
		if coversRenewals(&r) { // other replicas may have issued renewals, and one that is cut off still may
			expiry = clock.Later(expiry, r.Time.Add(m.searcher.renewalSpan(r.Time)))
		}
		r.Until = &expiry
	case r.SPIFFEID == "":
		r.Until = new(r.Time.Add(ca.LeafTTLLimit))
	}
	misdated := m.misdated.backdate(ctx, &r)
	unsequenced := m.searcher.sequence()
	stored, err := m.config.Authority.Revoker.Revoke(ctx, r)
	if err != nil {
		return nil, err
	}
	result.Revocation = stored.ID
	// The search may outlast this call, so it fills a copy of the result.
	settled := *result
	if !finishes(func() {
		if cutsOffNow(r) {
			if misdated, err = m.misdated.revoke(ctx, r, time.Now()); err != nil {
				settled.Unseen = []string{"certificates with a future date: " + err.Error()}
			}
		}
		settled.Delayed = cmp.Or(m.awaitReplicas(ctx), unsequenced)
		m.mu.Lock()
		m.collector.count(&settled)
		m.mu.Unlock()
		settled.Count += uint64(len(misdated))
		all := slices.Concat(misdated, settled.Certificates)
		settled.Certificates = all[:min(len(all), maxListed)]
	}) {
		result.Delayed = errSearching
		return result, nil
	}
	return &settled, nil
}

// finishes runs f, and reports whether it has returned within searchWait. Otherwise f continues in the background.
func finishes(f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-time.After(searchWait):
		return false
	}
}

// awaitReplicas calls Refresh until the live replicas have reported their matches, or the wait times out.
func (m *Manager) awaitReplicas(ctx context.Context) error {
	for end := time.Now().Add(m.numbers.gather); ; {
		changed := m.news()
		err := m.Refresh(ctx)
		more := m.isWaiting() || m.isFollowing() || (m.isGathering() && time.Now().Before(end))
		if err != nil || !more {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-time.After(gather / 10):
		}
	}
}

// isGathering reports whether another replica has yet to report its matches for the newest revocations.
func (m *Manager) isGathering() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers.gathering(m.config.Authority.Document(), time.Now())
}

// isFollowing reports whether a renewal was found so recently that another replica may be about to report its renewals.
func (m *Manager) isFollowing() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.peers.records) > 0 && time.Since(m.ancestry.lastRenewal).Abs() < m.numbers.gather
}

// Restore lets an identity get certificates again.
func (m *Manager) Restore(ctx context.Context, actor string, id trust.ID) error {
	if err := m.misdated.beforeRestore(ctx, actor, id); err != nil {
		return err
	}
	if err := m.config.Authority.Revoker.Restore(ctx, actor, id, time.Now()); err != nil {
		return err
	}
	finishes(func() { // no CRL depends on it, and a failure is retried
		if err := m.Refresh(ctx); err != nil && !errors.Is(err, context.Canceled) {
			m.config.Logger.Error("revocations are not up to date; retrying", "reason", err.Error())
		}
	})
	return nil
}
