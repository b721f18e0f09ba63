package authority

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/replica"
)

// warnEvery is the interval between warnings about an issuer that only an admin can renew.
const warnEvery = time.Hour

// renewalLog logs the results of the leader's attempts to renew issuers, and remembers a failure.
type renewalLog struct {
	logger *slog.Logger

	warned time.Time             // time of the last warning; owned by the Manager's reconcileLoop
	failed atomic.Pointer[error] // error of the last reconcile, if any
}

// record logs the outcome of a reconcile. It also stores a failure for the leader check. i is the active issuer, or
// nil.
func (l *renewalLog) record(err error, i *ca.Issuer, now time.Time) {
	waits, isWaiting := errors.AsType[*pendingError](err)
	switch {
	case err == nil || errors.Is(err, replica.ErrNotLeader): // the new leader takes over
	// already logged, or it only needs time
	case isWaiting && (now.Sub(l.warned) < warnEvery || errors.As(err, new(PollingError))):
	case isWaiting:
		l.warned = now
		l.logger.Warn("the next issuer is waiting to be activated", "reason", waits.Error())
	case !errors.Is(err, ErrOffline) || i == nil:
		l.failed.Store(&err)
		l.logger.Error("issuer renewal failed; the old issuer stays in use", "reason", err.Error())
	case now.Sub(l.warned) >= warnEvery: // ErrOffline: only an admin can renew the issuer
		l.warned = now
		l.logger.Warn("issuer is past half of its lifetime", "issuer", i.SKI(), "not_after", i.NotAfter().UTC(),
			"left", i.NotAfter().Sub(now).Truncate(time.Minute).String(), "reason", err.Error())
	}
}
