package client

import (
	"errors"
	mrand "math/rand/v2"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/backoff"
)

// jitter spreads the reconnections of a fleet whose server came back.
const jitter = 0.5

// pacing spaces the tries of Sync.
type pacing struct {
	failures int
	told     bool // that the server does not know Sync
}

// after returns how long to wait after a stream that has lived for a while, and what to say; nothing if it was said, or if
// the server sent the agent on its way, as it does before it stops and with each stream that has grown old.
func (p *pacing) after(err error, lived time.Duration) (wait time.Duration, say string) {
	if status.Code(err) == codes.Unimplemented { // an older server: that is no trouble, and no news the second time
		if !p.told {
			say = "the server does not support Sync; revocations will not reach this agent"
		}
		p.told = true
		return backoff.Jitter(withoutSync, jitter), say
	}
	p.told = false
	if lived > steady {
		p.failures = 0
	}
	r, refused := errors.AsType[*Refused](err)
	if !refused || r.Code == codes.Unavailable {
		p.failures = min(p.failures, outageFailures)
	}
	wait = backoff.Backoff{Initial: firstBackoff, Max: maxBackoff, Jitter: jitter}.Delay(p.failures)
	if refused && r.After > 0 {
		wait += min(r.After, maxBackoff)
	}
	p.failures++
	switch {
	case refused && r.Reason == reasonMove:
		return wait, ""
	case errors.Is(err, errDistrusted):
		return wait, ""
	case isGoAway(err): // nobody said when to come, and all may be told at once
		return wait + mrand.N(moveSpread), ""
	}
	return wait, "not connected to the server; keeping the last good roots and CRLs"
}
