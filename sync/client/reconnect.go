package client

import (
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/random"
)

// jitter spreads the reconnections of a fleet whose server came back.
const jitter = 0.5

// pacing computes the delays between Sync's reconnections.
type pacing struct {
	failures int // streams in a row that closed within the time steady
}

// after returns the delay before the next stream, and a warning to log. err closed the last stream, and lived is how
// long that was open. There is no warning if the server closed the stream normally, as it does on shutdown and at the
// maximum age, or if the agent left a server that it no longer trusts.
func (p *pacing) after(err error, lived time.Duration) (wait time.Duration, warning string) {
	if lived > steady {
		p.failures = 0
	}
	r, refused := errors.AsType[*Refused](err)
	// In an outage the delay stays short. Only a refusal backs off further.
	if isOutage(err) {
		p.failures = min(p.failures, outageFailures)
	}
	retry := backoff.Backoff{Initial: firstBackoff, Max: maxBackoff, Jitter: jitter}
	if refused && r.Reason == reasonNotEnrolled {
		retry.Max = unenrolledBackoff
	}
	wait = retry.Delay(p.failures)
	if refused && r.After > 0 {
		wait += min(r.After, maxBackoff)
	}
	p.failures++
	switch {
	case refused && r.Reason == reasonMove:
		return wait, ""
	case errors.Is(err, errDistrusted):
		return wait, ""
	case isGoAway(err): // there is no retry hint, and all agents may be disconnected at once
		return wait + random.N(moveSpread), ""
	}
	return wait, "not connected to the server; keeping the last good roots and CRLs"
}

// isOutage reports whether a stream has closed or failed for lack of a server, and not because one refused the agent.
func isOutage(err error) bool {
	r, refused := errors.AsType[*Refused](err)
	return !refused || r.Code == codes.Unavailable
}
