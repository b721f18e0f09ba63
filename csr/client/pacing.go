package client

import (
	"errors"
	mrand "math/rand/v2"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// pacing spaces the tries of Sync.
type pacing struct {
	backoff time.Duration
	told    bool // that the server does not know Sync
}

// after returns how long to wait after a stream that has lived for a while, and what to say; nothing if it was said, or if
// the server sent the agent on its way, as it does before it stops and with each stream that has grown old.
func (p *pacing) after(err error, lived time.Duration) (wait time.Duration, say string) {
	if status.Code(err) == codes.Unimplemented { // an older server: that is no trouble, and no news the second time
		if !p.told {
			say = "the server does not support Sync; revocations will not reach this agent"
		}
		p.told = true
		return jitter(withoutSync), say
	}
	p.told = false
	if lived > steady {
		p.backoff = firstBackoff
	}
	r, refused := errors.AsType[*Refused](err)
	if !refused || r.Code == codes.Unavailable {
		p.backoff = min(p.backoff, outageBackoff)
	}
	wait = jitter(p.backoff)
	if refused && r.After > 0 {
		wait += min(r.After, maxBackoff)
	}
	p.backoff = min(2*p.backoff, maxBackoff)
	switch {
	case refused && r.Reason == reasonMove:
		return wait, ""
	case errors.Is(err, errDisowned):
		return wait, ""
	case toldToGo(err): // nobody said when to come, and all may be told at once
		return wait + mrand.N(moveSpread), ""
	}
	return wait, "not connected to the server; keeping the last good roots and CRLs"
}

// jitter spreads a fleet whose server came back: from a half to one and a half.
func jitter(d time.Duration) time.Duration { return d/2 + mrand.N(d) }
