package evidence

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file keeps every certificate within the maximum NotAfter that the replica has announced.

// announceTimeout is how long a certificate waits for a later maximum NotAfter to be announced.
const announceTimeout = 2 * time.Second

// ErrClosed means that the server has written its final status record and signs nothing more.
var ErrClosed = errors.New("the server is stopping")

// Reserve must precede signing. It returns at once unless the certificate would expire after the maximum NotAfter
// announced to other replicas; then it waits briefly for a new announcement. If the store is unreachable, issuance does
// not block, but the certificate must expire by the returned time, because that is how long the others wait for a
// replica that is declared dead. A zero time means no limit.
func (l *Ledger) Reserve(ctx context.Context, notAfter time.Time) (until time.Time, err error) {
	if l.closed.Load() {
		return until, ErrClosed
	}
	b := l.config.StatusRecords
	if b == nil || notAfter.Unix() <= b.Announced() {
		return until, nil
	}
	if !l.announceLater(notAfter) {
		return l.fallbackExpiry(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for notAfter.Unix() > b.Announced() {
		select {
		case <-ctx.Done():
			l.mu.Lock()
			l.announced.failed = time.Now()
			l.mu.Unlock()
			l.config.Logger.Warn(
				"cannot announce a longer certificate lifetime to other replicas; using the default lifetime",
				"not_after", notAfter.UTC(), "usual", l.config.Lifetime)
			return l.fallbackExpiry(), nil
		case <-ticker.C:
		}
	}
	return until, nil
}

// fallbackExpiry returns the latest expiry that needs no announcement: that of the default lifetime, or the announced
// maximum if that is later.
func (l *Ledger) fallbackExpiry() time.Time {
	until := time.Now().Add(l.config.Lifetime)
	if announced := time.Unix(l.config.StatusRecords.Announced(), 0); announced.After(until) {
		return announced
	}
	return until
}

// announceLater requests the announcement of a later maximum NotAfter, and reports whether to wait for it.
func (l *Ledger) announceLater(notAfter time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.announced.request(notAfter, now) {
		return false
	}
	if l.inheritOnce() {
		ahead := l.announced.nextFor(notAfter, now)
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) {
			e.MaxNotAfter = clock.Later(e.MaxNotAfter, ahead)
		})
		l.config.StatusRecords.Hurry()
	}
	return true
}
