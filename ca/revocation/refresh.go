package revocation

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
)

const (
	// tick is how often the log is searched for certificates that were being signed while they were revoked.
	tick = time.Second
	// maxTick is the longest delay between retries.
	maxTick = 30 * time.Second
	// reviewEvery is how often unchanged CRLs are reviewed, because entries and issuers expire and CRLs need renewal.
	reviewEvery = time.Minute
)

// Run keeps revocations and CRLs up to date until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	failure := task.Failure{
		Logger: m.config.Logger, Message: "revocations are not up to date; retrying", Severe: true,
		Recovered: "revocations are up to date again",
	}
	retry := backoff.Backoff{Initial: 2 * tick, Max: maxTick}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.config.Authority.Changed():
			m.retryAcknowledgment()
		case <-m.news():
		case <-timer.C:
		}
		err := m.Refresh(ctx)
		if ctx.Err() != nil {
			return nil
		}
		failure.Record(ctx, err)
		wait := tick
		if err != nil { // each attempt to sign may use a CRL number and writes log entries
			wait = retry.Next()
		} else {
			retry.Reset()
		}
		if m.isWaiting() {
			wait = gather / 10
		}
		timer.Reset(wait)
	}
}

// retryAcknowledgment makes the next Refresh repeat an acknowledgment that was blocked. A Refresh can see a document
// before its issuer is in use, whereas Changed is signaled afterwards.
func (m *Manager) retryAcknowledgment() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.collector.dirty = m.collector.dirty || m.ack.blocked != nil
}

// news returns a channel that is closed when another replica's status record changes.
func (m *Manager) news() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers.changed
}

// isWaiting reports whether the next CRL number waits for other replicas to search their logs.
func (m *Manager) isWaiting() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.numbers.waiting
}

// Refresh updates the revoked set and the CRLs from the document, the log and the clock, and publishes any change. It
// is cheap if nothing changed.
func (m *Manager) Refresh(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.refresh(ctx)
	switch {
	case err == nil:
		m.failing = time.Time{}
	case m.failing.IsZero():
		m.failing = time.Now()
	}
	m.describe(err)
	m.once.Do(func() { close(m.refreshed) })
	return err
}

// refresh searches the log, shares the result, agrees on a CRL number, signs and publishes the CRLs, and acknowledges
// the document. Caller holds mu.
func (m *Manager) refresh(ctx context.Context) error {
	doc := m.config.Authority.Document()
	m.collector.loadDocument(doc)
	m.collector.loadStatus()
	m.collector.refill(time.Now())
	if err := m.collector.resolve(ctx); err != nil {
		return err
	}
	m.collector.publishStatus(doc)
	now := time.Now()
	if !m.collector.dirty && now.Before(m.due) {
		return nil // unchanged
	}
	signers, err := m.config.Authority.CRLs.Signers(ctx)
	if err != nil {
		return err
	}
	lifetime := crlLifetime
	for _, s := range signers {
		lifetime = max(lifetime, 2*s.MaxTTL) // so that half of a CRL's lifetime outlasts every leaf
	}
	m.numbers.recordRecertified(signers, m.issuerCRLs.last)
	// late collects the errors after which the previous CRLs stay in effect, so that publishing continues.
	late := m.numbers.sync(ctx, now, lifetime)
	if m.numbers.listing == nil {
		return late
	}
	crls, off, failed, err := m.crls(ctx, signers, now)
	if err != nil {
		return errors.Join(late, err)
	}
	bundle, err := doc.Bundle(m.config.Domain)
	if err != nil {
		return err
	}
	roots := m.rootCRLs.update(ctx, doc, m.numbers.listing, signers, now)
	m.publish(&Lists{
		Version: doc.Version, Bundle: bundle, CRLs: crls, RootCRLs: roots, Leave: m.config.stateOf(doc).Hurried(),
	}, signers, off)
	late = errors.Join(late, failed)
	// numbers.sync may have loaded a newer document, which is not published yet.
	m.collector.dirty = m.loaded.version != doc.Version
	m.due = now.Add(reviewEvery)
	if late != nil || m.numbers.waiting {
		m.due = now
	}
	if late == nil && !m.numbers.waiting {
		if retry := m.ack.acknowledge(ctx, doc); !retry.IsZero() {
			m.due = retry
		}
	}
	return late
}

// crls brings the issuers' CRLs up to date with the listing, and notes what they lack. The results are those of
// issuerCRLs.update. Caller holds mu.
func (m *Manager) crls(
	ctx context.Context, signers []authority.CRLSigner, now time.Time,
) (lists [][]byte, off []string, late, err error) {
	lists, off, late, err = m.issuerCRLs.update(ctx, m.numbers.listing, signers, now)
	m.stale = append(m.issuerCRLs.stale, m.collector.orphans(signers, now)...)
	return lists, off, late, err
}

// publish passes on the lists if they changed. Caller holds mu.
func (m *Manager) publish(next *Lists, signers []authority.CRLSigner, off []string) {
	if len(off) > 0 && !slices.Equal(off, m.off) {
		m.config.Logger.Warn("there are no CRLs", "reason", off)
	}
	m.off = off
	next.Revocations = m.loaded.predicates.All
	next.Closing = closing(m.loaded.predicates, m.collector.renewals())
	next.Orphaned = len(m.collector.orphans(signers, time.Now())) > 0
	for _, key := range slices.Sorted(maps.Keys(m.issuerCRLs.last)) {
		next.addForms(m.issuerCRLs.last[key])
	}
	if len(m.issuerCRLs.last) > 0 {
		next.Issuers = certificatesOf(signers)
	}
	if !next.same(m.published) {
		m.published = next
		m.config.Publish(next)
	}
}
